package state

import "incusd/api"

// request remembers the answer to a command. If that answer was lost, the command may be proposed again, and still
// takes effect once.
type request struct {
	// Seq orders requests as they were applied, from 1.
	Seq    uint64 `json:"seq"`
	ID     string `json:"id"`
	Result Result `json:"result"`
}

// size returns how many bytes the request counts for in counts.answers.
func (r *request) size() int {
	n := len(r.ID) + len(r.Result.Value)
	if err := r.Result.Err; err != nil {
		n += len(err.Message) + len(err.Hint)
	}
	return n
}

// requestTable is bounded by number and by size, never by time, because no clock says for how long a proposer may be
// cut off.
var requestTable = &table[request]{
	name: "request",
	indexes: []index[request]{
		{name: primary, key: func(r *request) string { return ordered(r.Seq) }},
		{name: "request", key: func(r *request) string { return r.ID }},
	},
	count: func(c *counts, r *request, n int) {
		c.requests += n
		c.answers += n * r.size()
	},
}

// recall returns the answer that the command got before. A refusal is such an answer, too: a second answer could
// contradict it.
func (tx *transaction) recall() (Result, bool) {
	if tx.cmd.Request == "" {
		return Result{}, false
	}
	r, ok := requestTable.get(tx.Txn, "request", tx.cmd.Request)
	if !ok {
		return Result{}, false
	}
	return r.Result, true
}

// remember stores res for the command's request, if it has one, and forgets the oldest requests if there are too
// many.
func (tx *transaction) remember(res Result) {
	if tx.cmd.Request == "" {
		return
	}
	seq := uint64(1)
	if last, ok := requestTable.edge(tx.Txn, primary, true); ok {
		seq = last.Seq + 1
	}
	requestTable.put(tx, &request{Seq: seq, ID: tx.cmd.Request, Result: res})
	for tx.counts.requests > MaxRequests {
		tx.forgetOldest()
	}
	if tx.knows(2) {
		tx.boundAnswers()
	}
}

// boundAnswers forgets the oldest requests while all answers together are too long. The newest request stays.
func (tx *transaction) boundAnswers() {
	if tx.counts.answers > 2*MaxAnswers { // only members with command version 1 let the answers grow so far
		tx.dropLongAnswers()
	}
	for tx.counts.answers > MaxAnswers && tx.counts.requests > 1 {
		tx.forgetOldest()
	}
}

// dropLongAnswers removes long answers, but remembers that their requests took effect. If such a request is repeated,
// it still has no second effect.
func (tx *transaction) dropLongAnswers() {
	for _, r := range requestTable.list(tx.Txn, primary) {
		if r.size() > 2*MaxAnswerText {
			short := *r
			short.Result = Result{Err: api.Errorf(api.OutcomeUnknown, "The change was decided before the last member was upgraded, and the answer is not known any more")}
			requestTable.put(tx, &short)
		}
	}
}

// forgetRequests forgets all requests, because their proposers belong to another cluster.
func (tx *transaction) forgetRequests() {
	for tx.counts.requests > 0 {
		tx.forgetOldest()
	}
}

func (tx *transaction) forgetOldest() {
	oldest, _ := requestTable.edge(tx.Txn, primary, false)
	requestTable.drop(tx, oldest)
}

// answer returns the Result of a command. If a name or value makes a refusal long, the text is cut, so that many
// answers can be remembered.
func (tx *transaction) answer(value any, err error) Result {
	res := resultOf(value, err)
	if res.Err != nil && tx.knows(2) {
		short := *res.Err
		short.Message, short.Hint = cutText(short.Message, MaxAnswerText), cutText(short.Hint, MaxAnswerText)
		res.Err = &short
	}
	return res
}
