package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

const (
	// MaxAudit bounds the audit log, in bytes; the oldest entries are evicted. Entries of restricted clients have a
	// separate limit, MaxRestrictedAudit, so that such a client cannot evict the entries of administrators.
	MaxAudit           = 2 << 20
	MaxRestrictedAudit = 1 << 20
	// MaxAuditKeys bounds the keys that one entry names.
	MaxAuditKeys = 32
	// auditOverhead is the size of an entry excluding its strings, in bytes: roughly the rest of its line in a
	// snapshot.
	auditOverhead = 250
	// auditPageLength is how many entries one row has. With a row for each, the index would take several times their
	// memory.
	auditPageLength = 32
)

// AuditRecord is the body of "audit.record", version 1: entries that no other command has carried. It is harmless when
// repeated.
//
// In a command, the Number of an entry is View.LastAudit as it was when the request began. Any existing entry for the
// request has a higher number.
type AuditRecord struct {
	Entries []api.AuditEntry `json:"entries"`
}

// An auditPage holds consecutive entries. None has a number below First.
type auditPage struct {
	First   uint64            `json:"first"`
	Entries []*api.AuditEntry `json:"entries"`
	// Size is their total accounted size, in bytes.
	Size int `json:"size"`
}

// An auditPart is a table of the audit log with its limit. The parts share one sequence of numbers.
type auditPart struct {
	*table[auditPage]
	limit int
	size  func(*counts) *int
}

var (
	mainAudit       = newAuditPart("audit", MaxAudit, func(c *counts) *int { return &c.audit })
	restrictedAudit = newAuditPart("restricted-audit", MaxRestrictedAudit, func(c *counts) *int { return &c.restrictedAudit })
	auditParts      = []auditPart{mainAudit, restrictedAudit}
)

func newAuditPart(name string, limit int, size func(*counts) *int) auditPart {
	return auditPart{limit: limit, size: size, table: &table[auditPage]{
		name:    name,
		topic:   topicOther,
		indexes: []index[auditPage]{{name: primary, key: func(p *auditPage) string { return ordered(p.First) }}},
		count:   func(c *counts, p *auditPage, n int) { *size(c) += n * p.Size },
	}}
}

// after calls yield for the entries with a higher number, the newest first, until it returns false.
func (p auditPart) after(txn *memdb.Txn, number uint64, yield func(*auditPage, *api.AuditEntry) bool) {
	pages, err := txn.GetReverse(p.name, primary)
	must(err)
	for row := pages.Next(); row != nil; row = pages.Next() {
		page := row.(*auditPage)
		for _, e := range slices.Backward(page.Entries) {
			if e.Number <= number || !yield(page, e) {
				return
			}
		}
	}
}

// add appends an entry, evicting the oldest pages if necessary.
func (p auditPart) add(tx *transaction, e *api.AuditEntry) {
	page := auditPage{First: e.Number}
	if last, ok := p.edge(tx.Txn, primary, true); ok && len(last.Entries) < auditPageLength {
		page = *last
	}
	page.Entries, page.Size = append(slices.Clip(page.Entries), e), page.Size+auditSize(e)
	p.put(tx, &page)
	for *p.size(&tx.counts) > p.limit {
		oldest, _ := p.edge(tx.Txn, primary, false)
		p.drop(tx, oldest)
	}
}

// remove removes an entry from its page, and deletes the page if it becomes empty.
func (p auditPart) remove(tx *transaction, page *auditPage, e *api.AuditEntry) {
	if len(page.Entries) == 1 {
		p.drop(tx, page)
		return
	}
	rest := slices.DeleteFunc(slices.Clone(page.Entries), func(other *api.AuditEntry) bool { return other == e })
	p.put(tx, &auditPage{First: page.First, Entries: rest, Size: page.Size - auditSize(e)})
}

func auditPartOf(e *api.AuditEntry) auditPart {
	if e.Restricted {
		return restrictedAudit
	}
	return mainAudit
}

// auditStrings returns all strings of an entry.
func auditStrings(e *api.AuditEntry) []*string {
	texts := []*string{&e.ID, &e.User, &e.Protocol, &e.Fingerprint, &e.Address, &e.Member, &e.Target, &e.Action, &e.Object,
		&e.Project, &e.Detail, &e.Result, &e.Reason}
	for i := range e.Keys {
		texts = append(texts, &e.Keys[i])
	}
	return texts
}

func auditSize(e *api.AuditEntry) int {
	size := auditOverhead
	for _, text := range auditStrings(e) {
		size += len(*text)
	}
	return size
}

// TruncateAudit returns e as the log stores it, with a bounded number of keys and bounded strings.
func TruncateAudit(e api.AuditEntry) api.AuditEntry {
	kept := min(len(e.Keys), MaxAuditKeys)
	e.MoreKeys += len(e.Keys) - kept
	e.Keys = slices.Clone(e.Keys[:kept])
	for _, text := range auditStrings(&e) {
		*text = truncate(strings.ToValidUTF8(*text, "\uFFFD"), maxKeyText)
	}
	return e
}

// auditResults is the order in which the result of a request can change, so that updates for one request may arrive in
// any order and more than once. A request fails as a whole if a later step of it does.
var auditResults = []string{api.AuditUnknown, api.AuditStarted, api.AuditSuccess, api.AuditFailure}

// audited returns the log's entry for e's request with its page, or nil, and whether e adds information to it.
func audited(txn *memdb.Txn, e *api.AuditEntry) (page *auditPage, old *api.AuditEntry, isNewer bool) {
	auditPartOf(e).after(txn, e.Number, func(p *auditPage, other *api.AuditEntry) bool {
		if other.ID == e.ID {
			page, old = p, other
		}
		return old == nil
	})
	return page, old, old == nil || slices.Index(auditResults, e.Result) > slices.Index(auditResults, old.Result)
}

// Audited reports whether the log has an entry for e's request, and whether e would change the log.
func (v *View) Audited(e *api.AuditEntry) (exists, isNewer bool) {
	_, old, isNewer := audited(v.txn, e)
	return old != nil, isNewer
}

// LastAudit returns the number of the newest entry of the audit log; 0 if there is none.
func (v *View) LastAudit() uint64 { return lastAudit(v.txn) }

func lastAudit(txn *memdb.Txn) (last uint64) {
	for _, part := range auditParts {
		if page, ok := part.edge(txn, primary, true); ok && len(page.Entries) > 0 {
			last = max(last, page.Entries[len(page.Entries)-1].Number)
		}
	}
	return last
}

// AuditAfter returns the entries of the audit log with a higher number, the oldest first. It does not read the others.
func (v *View) AuditAfter(number uint64) []*api.AuditEntry {
	var all []*api.AuditEntry
	for _, part := range auditParts {
		part.after(v.txn, number, func(_ *auditPage, e *api.AuditEntry) bool {
			all = append(all, e)
			return true
		})
	}
	slices.SortFunc(all, func(a, b *api.AuditEntry) int { return cmp.Compare(a.Number, b.Number) })
	return all
}

func applyAuditRecord(tx *transaction, b *AuditRecord) (any, error) {
	for _, e := range b.Entries {
		tx.audit(e)
	}
	return nil, nil
}

// audit appends an entry, replacing any earlier entry for its request. An entry without a time gets that of the
// command.
func (tx *transaction) audit(e api.AuditEntry) {
	e = TruncateAudit(e)
	page, old, isNewer := audited(tx.Txn, &e)
	if !isNewer {
		return
	}
	part := auditPartOf(&e)
	e.Number = lastAudit(tx.Txn) + 1
	if e.Time.IsZero() {
		e.Time = tx.now
	}
	if old != nil {
		part.remove(tx, page, old)
	}
	part.add(tx, &e)
}
