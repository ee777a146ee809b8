package state

import "incusd/api"

// request stores the result of a command for deduplication. If the response is lost, the command may be proposed again
// and still takes effect once.
type request struct {
	// Seq orders requests as they were applied, from 1.
	Seq    uint64 `json:"seq"`
	ID     string `json:"id"`
	Result Result `json:"result"`
}

// size returns the request's contribution to counts.resultBytes.
func (r *request) size() int {
	n := len(r.ID) + len(r.Result.Value)
	if err := r.Result.Err; err != nil {
		n += len(err.Message) + len(err.Hint)
	}
	return n
}

// requestTable is bounded by count and size, never by age, because a proposer may be partitioned for any length of
// time.
var requestTable = &table[request]{
	name: "request",
	indexes: []index[request]{
		{name: primary, key: func(r *request) string { return ordered(r.Seq) }},
		{name: "request", key: func(r *request) string { return r.ID }},
	},
	count: func(c *counts, r *request, n int) {
		c.requests += n
		c.resultBytes += n * r.size()
	},
}

// cachedResult returns the earlier result of the command. Rejections are cached, too, so that a retry cannot contradict
// them.
func (tx *transaction) cachedResult() (Result, bool) {
	if tx.cmd.Request == "" {
		return Result{}, false
	}
	r, ok := requestTable.get(tx.Txn, "request", tx.cmd.Request)
	if !ok {
		return Result{}, false
	}
	return r.Result, true
}

// cacheResult stores res for the command's request, if it has one, and evicts the oldest requests if there are too
// many.
func (tx *transaction) cacheResult(res Result) {
	if tx.cmd.Request == "" {
		return
	}
	seq := uint64(1)
	if last, ok := requestTable.edge(tx.Txn, primary, true); ok {
		seq = last.Seq + 1
	}
	requestTable.put(tx, &request{Seq: seq, ID: tx.cmd.Request, Result: res})
	for tx.counts.requests > MaxRequests {
		tx.evictOldestRequest()
	}
	if tx.supports(2) {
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
	for _, r := range requestTable.list(tx.Txn, primary) {
		if r.size() > 2*MaxErrorText {
			short := *r
			short.Result = Result{Err: api.Errorf(api.OutcomeUnknown, "The change was decided before the last member was upgraded, and the answer is not known any more")}
			requestTable.put(tx, &short)
		}
	}
}

// clearRequests deletes all requests, because their proposers belong to another cluster.
func (tx *transaction) clearRequests() {
	for tx.counts.requests > 0 {
		tx.evictOldestRequest()
	}
}

func (tx *transaction) evictOldestRequest() {
	oldest, _ := requestTable.edge(tx.Txn, primary, false)
	requestTable.drop(tx, oldest)
}

// result returns the Result of a command. Long error messages are truncated, so that many results can be cached.
func (tx *transaction) result(value any, err error) Result {
	res := resultOf(value, err)
	if res.Err != nil && tx.supports(2) {
		short := *res.Err
		short.Message, short.Hint = truncate(short.Message, MaxErrorText), truncate(short.Hint, MaxErrorText)
		res.Err = &short
	}
	return res
}
