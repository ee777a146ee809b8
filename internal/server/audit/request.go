package audit

import (
	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
)

// A Request is one that is being carried out. It must end with End or Drop; after that its methods do nothing. The same
// holds for a nil Request, which stands for one that is not recorded.
type Request struct {
	recorder *Recorder
	id       string
	// entry is what is true once a command of the request has taken effect. The recorder's lock guards it.
	entry api.AuditEntry
}

// Begin opens a request that e describes. Nothing is written yet.
func (r *Recorder) Begin(e api.AuditEntry) *Request {
	e.ID, e.Number, e.Result = uuid.NewString(), r.env.Store.Local().LastAudit(), api.AuditSuccess
	e.StartedAt = r.env.Now().UTC()
	request := &Request{recorder: r, id: e.ID, entry: state.TruncateAudit(e)}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open[e.ID] = request
	return request
}

// ID returns what the requestor of the request's commands must have as its AuditID.
func (q *Request) ID() string {
	if q == nil {
		return ""
	}
	return q.id
}

// edit calls change under the lock and returns the entry, if the request is open.
func (q *Request) edit(change func()) (_ api.AuditEntry, isOpen bool) {
	if q == nil {
		return api.AuditEntry{}, false
	}
	q.recorder.mu.Lock()
	defer q.recorder.mu.Unlock()
	_, isOpen = q.recorder.open[q.id]
	if isOpen {
		change()
	}
	return q.entry, isOpen
}

// Changes notes in which keys two objects of the protocol differ: what is there, and what the request wants. It also
// notes the former values.
func (q *Request) Changes(before, after any) {
	keys, former := changes(before, after)
	q.edit(func() {
		q.entry.Keys, q.entry.MoreKeys, q.entry.Former = keys, 0, former
		q.entry = state.TruncateAudit(q.entry)
	})
}

// SetObject records the object, if its name is known only now.
func (q *Request) SetObject(object string) { q.edit(func() { q.entry.Object = object }) }

// ProvedBy records the certificate of an author whom the connection does not identify.
func (q *Request) ProvedBy(fingerprint string) { q.edit(func() { q.entry.Fingerprint = fingerprint }) }

// HasSteps notes that a command which takes effect does not mean yet that the request has succeeded.
func (q *Request) HasSteps() { q.edit(q.onlyStarted) }

func (q *Request) onlyStarted() { q.entry.Result = api.AuditStarted }

// Started writes that the work has begun, and goes on for a while. It may block as Recorder.Flush does.
func (q *Request) Started() {
	if e, isOpen := q.edit(q.onlyStarted); isOpen {
		q.recorder.write(e)
	}
}

// End writes the result. reason is that of the error, or empty. End may block as Recorder.Flush does.
func (q *Request) End(reason api.Reason) {
	e, wasOpen := q.edit(q.close)
	if !wasOpen {
		return
	}
	e.Reason = string(reason)
	switch reason {
	case "":
		e.Result = api.AuditSuccess
	case api.OutcomeUnknown, api.Timeout:
		e.Result = api.AuditUnknown
	default:
		e.Result = api.AuditFailure
	}
	q.recorder.write(e)
}

// Drop ends a request without writing anything.
func (q *Request) Drop() { q.edit(q.close) }

func (q *Request) close() { delete(q.recorder.open, q.id) }
