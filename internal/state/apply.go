package state

import (
	"encoding/json"
	"errors"
	"net/url"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A batch is an entry while it is being applied.
type batch struct {
	db          *memdb.MemDB
	requestSeqs map[string]uint64
	counts      counts
	logs        logs
	topics      topic
	// changed holds the IDs of the entities that were changed, and changedEndpoints the keys of the endpoints.
	changed, changedEndpoints []string
	events                    []Event
}

func (s *Store) newBatch() *batch {
	v := s.view.Load()
	return &batch{db: s.db, requestSeqs: s.requestSeqs, counts: v.counts, logs: v.logs}
}

// run applies one command in a transaction of its own.
func (b *batch) run(st step) Result {
	tx := b.begin(st.cmd)
	if earlier, ok := tx.earlierRequest(); ok {
		defer tx.Txn.Abort()
		return tx.repeatResult(earlier, st)
	}
	if tx.mayBeEvicted() {
		defer tx.Txn.Abort()
		return tx.evictedResult()
	}
	value, err := tx.execute(st)
	if err != nil {
		tx.Txn.Abort()
		tx = b.begin(st.cmd)
		if r := (*refusal)(nil); errors.As(err, &r) {
			r.effect(tx)
		}
	}
	res := tx.result(value, err)
	tx.cacheResult(res)
	b.commit(tx)
	return res
}

func (b *batch) begin(cmd *Command) *transaction {
	tx := &transaction{readTx: newReadTx(b.db.Txn(true), cmd, b.counts), now: cmd.Time.UTC(), logs: b.logs, requestSeqs: b.requestSeqs}
	tx.before = b.db.Txn(false)
	return tx
}

func (b *batch) commit(tx *transaction) {
	tx.Txn.Commit()
	b.counts, b.logs = tx.counts, tx.logs
	for _, id := range tx.evicted {
		delete(b.requestSeqs, id)
	}
	b.topics |= tx.topics
	b.changed = append(b.changed, tx.changed...)
	b.changedEndpoints = append(b.changedEndpoints, tx.changedEndpoints...)
	b.events = append(b.events, tx.events...)
}

func resultOf(value any, err error) Result {
	if err != nil {
		return Result{Err: api.AsError(err)}
	}
	if value == nil {
		return Result{}
	}
	data, err := json.Marshal(value)
	if err != nil {
		return Result{Err: api.Errorf(api.Internal, "encode the result: %v", err)}
	}
	return Result{Value: data}
}

// maxYear is the latest year that a command's time may have; JSON can encode one more. A stored time plus any limit
// must remain encodable, or no snapshot could be written again.
const maxYear = 9998

// execute authorizes and applies a command. After an error, the transaction must be aborted.
func (tx *transaction) execute(st step) (any, error) {
	if y := tx.now.Year(); y < 1 || y > maxYear {
		return nil, badRequest("The leader's clock is set to the year %d; correct it, for example with NTP", y)
	}
	if err := tx.authorize(st); err != nil {
		return nil, err
	}
	value, err := st.apply(tx)
	if err != nil {
		return nil, err
	}
	if err := tx.follow(tx.configuresReplication()); err != nil {
		return nil, err
	}
	if st.cmd.Audit != nil {
		tx.audit(*st.cmd.Audit)
	}
	return value, nil
}

// A refusal is a rejection with a side effect. The command itself is rolled back; then effect is applied to the tables
// as they were before the command.
type refusal struct {
	err    *api.Error
	effect func(tx *transaction)
}

func (r *refusal) Error() string { return r.err.Error() }
func (r *refusal) Unwrap() error { return r.err }

// refuse returns an error with the reason's default message.
func refuse(reason api.Reason) error { return api.Errorf(reason, "%s", reason.Error()) }

func badRequest(format string, args ...any) error {
	return api.Errorf(api.BadRequest, format, args...)
}

// source returns the URL of an object, as events name it.
func source(collection, name string) string { return collection + "/" + url.PathEscape(name) }
