package state

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A Store holds one member's replica of the tables. Only one of Apply, SetServers and Restore runs at a time; readers
// never wait.
type Store struct {
	mu   sync.Mutex // held while the tables are changed
	db   *memdb.MemDB
	view atomic.Pointer[View]
	// requestSeqs maps the ID of each request in the current view to its Seq. Only Apply reads it.
	requestSeqs map[string]uint64
}

// New returns an empty store.
func New() *Store {
	s := &Store{db: newDB(), requestSeqs: map[string]uint64{}}
	s.view.Store(&View{db: s.db, txn: s.db.Txn(false), changes: noChanges(), endpointChanges: noChanges(), changed: make(chan struct{}), membersChanged: make(chan struct{}), entitiesChanged: make(chan struct{})})
	return s
}

// View returns the tables as they are after the last applied entry. It never blocks.
func (s *Store) View() *View { return s.view.Load() }

// Apply applies one entry. It returns one Result per command, and the events that
// follow. Entries come in the order of their indexes.
//
// An error means that this member must stop: the entry cannot be read, or has a kind
// or version of command that this build does not know (api.StoreDamaged,
// api.StoreTooNew), or was applied before. Nothing was changed then.
func (s *Store) Apply(index, term uint64, entry []byte) ([]Result, []Event, error) {
	steps, err := decodeSteps(entry)
	if err != nil {
		return nil, nil, fmt.Errorf("apply entry %d: %w", index, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.view.Load()
	if index <= v.index {
		return nil, nil, fmt.Errorf("apply entry %d: the applied index is already %d", index, v.index)
	}
	b := s.newBatch()
	results := make([]Result, len(steps))
	for i, st := range steps {
		results[i] = b.run(st)
		results[i].Err = reword(results[i].Err)
	}
	next := &View{txn: s.db.Txn(false), index: index, term: term, servers: v.servers, counts: b.counts, logs: b.logs, changes: v.changes.with(b.changed)}
	next.endpointChanges = v.endpointChanges.with(b.changedEndpoints)
	s.publish(next, b.topics)
	return results, b.events, nil
}

// SetServers records Raft's committed configuration, from which the API reports the voters. It is not an entry, and
// does not change the index.
func (s *Store) SetServers(servers []Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.view.Load()
	old := next.servers
	if next.servers = sortedServers(servers); !slices.Equal(old, next.servers) {
		s.publish(&next, topicMembers)
	}
}

// publish replaces the current view with v, and wakes the watchers of topics.
func (s *Store) publish(v *View, topics topic) {
	old := s.view.Load()
	v.db = s.db
	v.changed, v.membersChanged, v.entitiesChanged = old.changed, old.membersChanged, old.entitiesChanged
	if topics != topicNone {
		v.changed = make(chan struct{})
	}
	if topics&topicMembers != 0 {
		v.membersChanged = make(chan struct{})
	}
	if topics&(topicMembers|topicEntities) != 0 {
		v.entitiesChanged = make(chan struct{})
	}
	s.view.Store(v)
	if topics != topicNone {
		close(old.changed)
	}
	if topics&topicMembers != 0 {
		close(old.membersChanged)
	}
	if topics&(topicMembers|topicEntities) != 0 {
		close(old.entitiesChanged)
	}
}

// counts holds the sizes of the bounded tables. They are derived from the records.
type counts struct {
	tokens, tombstones, requests, retired, config, certificates int
	resultBytes                                                 int // of requests, in bytes
	entities, volumes, profiles, projects, attempts             int
	groups, removed, warnings, forwards                         int
	snapshots, snapshotBytes                                    int
	images, aliases, instances                                  int
	audit, restrictedAudit                                      int // in bytes
	// configSize is the size of all keys and values of the configuration, in bytes.
	configSize int
}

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
	if seen, ok := tx.cachedResult(); ok {
		tx.Abort()
		return seen
	}
	value, err := tx.execute(st)
	if err != nil {
		tx.Abort()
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
	txn := b.db.Txn(true)
	return &transaction{Txn: txn, cmd: cmd, now: cmd.Time.UTC(), version: commandVersion(txn), counts: b.counts, logs: b.logs, requestSeqs: b.requestSeqs}
}

func (b *batch) commit(tx *transaction) {
	tx.Commit()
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

// A transaction applies one command. It reads the tables with the changes that the command has made so far.
type transaction struct {
	*memdb.Txn
	cmd *Command
	// now is the command's time. Apply has no other clock.
	now     time.Time
	version int // the command version that every member supports; see has
	counts  counts
	logs    logs
	// requestSeqs is the store's. The IDs in evicted are deleted from it at the commit.
	requestSeqs map[string]uint64
	evicted     []string
	topics      topic
	// changed holds the IDs of the entities that the command has changed, and changedEndpoints the keys of the endpoints.
	changed, changedEndpoints []string
	events                    []Event
	// parents holds the IDs of the instances and entities whose snapshots may be affected; see followParents.
	parents []string
	// snapshots holds the snapshots that the command has changed or dropped, and replicated the IDs of further instances whose
	// replication may be affected; see followReplications.
	snapshots  []*Snapshot
	replicated []string
	// leases is EntityUpdate.Leases, and importedAddresses is InstanceCreate.Addresses, for followOverlays.
	leases, importedAddresses map[string][]string
}

// maxYear is the latest year that a command's time may have; JSON can encode one more. A stored time plus any limit
// must remain encodable, or no snapshot could be written again.
const maxYear = 9998

func (tx *transaction) execute(st step) (any, error) {
	if y := tx.now.Year(); y < 1 || y > maxYear {
		return nil, badRequest("the leader's clock says year %d; set it, for example with NTP", y)
	}
	if err := tx.authorize(st); err != nil {
		return nil, err
	}
	value, err := st.apply(tx)
	if err == nil {
		err = tx.followOverlays()
	}
	if err == nil {
		err = tx.followReplications(configuresReplication(st.cmd.Kind))
	}
	if err == nil {
		tx.followParents()
		tx.followSnapshots()
	}
	if err == nil && st.cmd.Audit != nil {
		tx.audit(*st.cmd.Audit)
	}
	return value, err
}

// emit adds a lifecycle event of the command. token, which may be nil, is a token
// whose operation changed with it.
func (tx *transaction) emit(action, source string, token *Token) {
	tx.add(Event{Action: action, Source: source, Token: token})
}

// add adds an event of the command. Its requestor is that of the command, unless it has one.
func (tx *transaction) add(e Event) {
	e.Time, e.Requestor, e.Origin = tx.now, cmp.Or(e.Requestor, tx.cmd.Requestor), tx.cmd.Origin
	tx.events = append(tx.events, e)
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
