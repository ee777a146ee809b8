package state

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"

	"incusd/api"
)

// request stores the result of a command for deduplication. If the response is lost, the command may be proposed again
// and still takes effect once.
type request struct {
	// Seq orders requests as they were applied, from 1.
	Seq    uint64 `json:"seq"`
	ID     string `json:"id"`
	Result Result `json:"result"`
	// Rejection is set in place of Result.Err from featureReasonOnly on.
	Rejection *rejection `json:"rejection,omitempty"`
}

// A rejection is the part of an api.Error that programs rely on. Without the message and the hint, members that word an error
// differently still store the same bytes and evict the same requests.
type rejection struct {
	Reason api.Reason `json:"reason"`
	Detail api.Detail `json:"detail,omitempty"`
	Code   int        `json:"code,omitempty"`
}

func rejectionOf(err *api.Error) rejection {
	return rejection{Reason: err.Reason, Detail: err.Detail, Code: err.Code}
}

// size returns the request's contribution to counts.resultBytes.
func (r *request) size() int {
	n := len(r.ID) + len(r.Result.Value)
	if err := r.Result.Err; err != nil {
		n += len(err.Message) + len(err.Hint)
	}
	return n
}

// requestLog holds the retained requests, ordered by Seq. It is bounded by count and size, never by age, because a
// proposer may be partitioned for any length of time. It has no shares, because an eviction cannot make a command take
// effect twice; see Command.Since.
//
// Views share the slice. It is appended to only by a transaction that is certain to commit, and its elements are never
// overwritten.
type requestLog struct {
	all []*request
	// evicted is the total size of the evicted requests that the slice's array may still reference, in bytes.
	evicted int
}

// next returns the Seq that the next request gets.
func (log requestLog) next() uint64 {
	if len(log.all) == 0 {
		return 1
	}
	return log.all[len(log.all)-1].Seq + 1
}

// NextRequest returns the value of Command.Since for a command that has not been sent yet.
func (v *View) NextRequest() uint64 { return v.logs.requests.next() }

// maxEvicted is the size of evicted requests at which the slice is copied to release them, in bytes.
const maxEvicted = 256 << 10

// requestTable is the request log's part of a snapshot.
type requestTable struct{}

func (requestTable) tableName() string { return "request" }

func (requestTable) each(v *View, yield func(rec any) error) error {
	return yieldAll(v.logs.requests.all, yield)
}

func (requestTable) load(tx *transaction, data json.RawMessage) error {
	r := new(request)
	if err := decodeStrict(data, r); err != nil {
		return err
	}
	if all := tx.logs.requests.all; len(all) > 0 && r.Seq <= all[len(all)-1].Seq {
		return errOutOfOrder
	}
	if _, ok := tx.requestSeqs[r.ID]; ok {
		return errors.New("two records have the same request")
	}
	tx.appendRequest(r)
	return nil
}

func (tx *transaction) appendRequest(r *request) {
	tx.logs.requests.all = append(tx.logs.requests.all, r)
	tx.requestSeqs[r.ID] = r.Seq
	tx.countRequest(r, +1)
}

func (tx *transaction) countRequest(r *request, n int) {
	tx.counts.requests += n
	tx.counts.resultBytes += n * r.size()
}

// earlierRequest returns the retained request with the command's ID. Rejections are retained, too, so that a retry cannot
// contradict them.
func (tx *transaction) earlierRequest() (*request, bool) {
	seq, ok := tx.requestSeqs[tx.cmd.Request]
	if !ok || tx.cmd.Request == "" {
		return nil, false
	}
	all := tx.logs.requests.all
	i, _ := slices.BinarySearchFunc(all, seq, func(r *request, seq uint64) int { return cmp.Compare(r.Seq, seq) })
	return all[i], true
}

// mayBeEvicted reports whether an earlier attempt of the command may be among the evicted requests.
func (tx *transaction) mayBeEvicted() bool {
	all := tx.logs.requests.all
	return tx.cmd.Request != "" && tx.cmd.Since != 0 && len(all) > 0 && all[0].Seq > tx.cmd.Since
}

func (tx *transaction) evictedResult() Result {
	err := api.Errorf(api.OutcomeUnknown, "Outcome unknown: the reply was lost, and too many other changes have followed to repeat it")
	return Result{Err: err, NextRequest: tx.logs.requests.next()}
}

// repeatResult answers a command that was sent again after a lost reply. The caller must abort the transaction.
//
// A rejection is retained without its text. So the command is evaluated again, and if it fails in the same way, that
// error supplies the text. Otherwise the state has changed meanwhile, but the request stays rejected.
func (tx *transaction) repeatResult(earlier *request, st step) Result {
	rejected := earlier.Rejection
	if rejected == nil {
		return earlier.Result
	}
	if _, err := tx.execute(st); err != nil {
		if again := tx.result(nil, err); rejectionOf(again.Err) == *rejected {
			return again
		}
	}
	err := api.Errorf(rejected.Reason, "%v: the request was rejected, and the first reply was lost", rejected.Reason)
	err = err.WithDetail(rejected.Detail).WithCode(rejected.Code)
	return Result{Err: err.WithHint("the cause may have ended since; run the command again")}
}

// cacheResult stores res for the command's request, if it has one, and evicts the oldest requests if there are too
// many. The transaction must be committed afterwards.
func (tx *transaction) cacheResult(res Result) {
	if tx.cmd.Request == "" {
		return
	}
	r := &request{Seq: tx.logs.requests.next(), ID: tx.cmd.Request}
	if res.Err != nil && tx.has(featureReasonOnly) {
		r.Rejection = new(rejectionOf(res.Err))
	} else {
		r.Result = asReleased(res)
	}
	tx.appendRequest(r)
	for tx.counts.requests > MaxRequests {
		tx.evictOldestRequest()
	}
	if tx.has(featureBoundedResults) {
		tx.trimResults()
	}
}

// trimResults evicts the oldest requests while the results exceed their total size limit. The newest request stays.
func (tx *transaction) trimResults() {
	if tx.counts.resultBytes > 2*MaxResultBytes { // only members with command version 1 let the answers grow so far
		tx.dropLongResults()
	}
	for tx.counts.resultBytes > MaxResultBytes && tx.counts.requests > 1 {
		tx.evictOldestRequest()
	}
}

// dropLongResults removes long results but keeps their request IDs, so that a retry still has no second effect.
func (tx *transaction) dropLongResults() {
	all := slices.Clone(tx.logs.requests.all)
	for i, r := range all {
		if r.size() > 2*MaxErrorText {
			short := *r
			short.Result = Result{
				Err: api.Errorf(api.OutcomeUnknown, "The change was decided before the last member was upgraded, and the answer is not known any more"),
			}
			all[i] = &short
			tx.countRequest(r, -1)
			tx.countRequest(&short, +1)
		}
	}
	tx.logs.requests = requestLog{all: all}
}

// clearRequests deletes all requests, because their proposers belong to another cluster.
func (tx *transaction) clearRequests() {
	for tx.counts.requests > 0 {
		tx.evictOldestRequest()
	}
}

func (tx *transaction) evictOldestRequest() {
	log := &tx.logs.requests
	oldest := log.all[0]
	log.all = log.all[1:]
	log.evicted += oldest.size()
	if log.evicted > maxEvicted {
		*log = requestLog{all: slices.Clone(log.all)}
	}
	tx.countRequest(oldest, -1)
	tx.evicted = append(tx.evicted, oldest.ID)
}

// result returns the Result of a command. Long error messages are truncated, so that many results can be cached.
func (tx *readTx) result(value any, err error) Result {
	res := resultOf(value, err)
	if res.Err != nil && !tx.has(featureReasonOnly) {
		res.Err = res.Err.WithDetail("") // the whole error is stored, and older members could not read a detail
	}
	if res.Err != nil && tx.has(featureBoundedResults) {
		short := *res.Err
		short.Message = truncate(short.Message, MaxErrorText)
		short.Hint = truncate(short.Hint, MaxErrorText)
		res.Err = &short
	}
	return res
}
