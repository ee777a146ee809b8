package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

const (
	// MaxAudit bounds the entries of the audit log, in bytes; the oldest make room. Those of restricted clients have
	// MaxRestrictedAudit apart from that, so that such a client cannot push out what administrators did.
	MaxAudit           = 2 << 20
	MaxRestrictedAudit = 1 << 20
	// MaxAuditKeys bounds the keys that one entry names.
	MaxAuditKeys = 32
	// auditOverhead is what an entry counts for beside its texts, in bytes: about the rest of its line in a snapshot.
	auditOverhead = 250
)

// AuditRecord is the body of "audit.record", version 1: entries that no other command has carried. It is harmless when
// repeated.
type AuditRecord struct {
	Entries []api.AuditEntry `json:"entries"`
}

// An auditPart is a table of the audit log with its limit. The parts share one sequence of numbers.
type auditPart struct {
	*table[api.AuditEntry]
	limit int
	size  func(*counts) *int
}

var (
	mainAudit       = newAuditPart("audit", MaxAudit, func(c *counts) *int { return &c.audit })
	restrictedAudit = newAuditPart("restricted-audit", MaxRestrictedAudit, func(c *counts) *int { return &c.restrictedAudit })
	auditParts      = []auditPart{mainAudit, restrictedAudit}
)

func newAuditPart(name string, limit int, size func(*counts) *int) auditPart {
	return auditPart{limit: limit, size: size, table: &table[api.AuditEntry]{
		name:  name,
		topic: topicOther,
		indexes: []index[api.AuditEntry]{
			{name: primary, key: func(e *api.AuditEntry) string { return ordered(e.Number) }},
			{name: "request", key: func(e *api.AuditEntry) string { return e.ID }},
		},
		count: func(c *counts, e *api.AuditEntry, n int) { *size(c) += n * auditSize(e) },
	}}
}

func auditPartOf(e *api.AuditEntry) auditPart {
	if e.Restricted {
		return restrictedAudit
	}
	return mainAudit
}

// auditTexts returns all texts of an entry.
func auditTexts(e *api.AuditEntry) []*string {
	texts := []*string{&e.ID, &e.User, &e.Protocol, &e.Fingerprint, &e.Address, &e.Member, &e.Target, &e.Action, &e.Object,
		&e.Project, &e.Detail, &e.Result, &e.Reason}
	for i := range e.Keys {
		texts = append(texts, &e.Keys[i])
	}
	return texts
}

func auditSize(e *api.AuditEntry) int {
	size := auditOverhead
	for _, text := range auditTexts(e) {
		size += len(*text)
	}
	return size
}

// ShortAudit returns e as the log keeps it: with a limited number of keys, and texts of a limited length.
func ShortAudit(e api.AuditEntry) api.AuditEntry {
	kept := min(len(e.Keys), MaxAuditKeys)
	e.MoreKeys += len(e.Keys) - kept
	e.Keys = slices.Clone(e.Keys[:kept])
	for _, text := range auditTexts(&e) {
		*text = strings.Clone(cutText(strings.ToValidUTF8(*text, "\uFFFD"), maxKeyText)) // a part of a text would keep all of it in memory
	}
	return e
}

// auditResults is the order in which the result of a request can change. So news about one request may arrive in any
// order, and more than once. A request fails as a whole if a later step of it does.
var auditResults = []string{api.AuditUnknown, api.AuditStarted, api.AuditSuccess, api.AuditFailure}

// audited returns the entry that the log has for e's request, or nil, and whether e says more than that.
func audited(txn *memdb.Txn, e *api.AuditEntry) (old *api.AuditEntry, isNews bool) {
	old, ok := auditPartOf(e).get(txn, "request", e.ID)
	return old, !ok || slices.Index(auditResults, e.Result) > slices.Index(auditResults, old.Result)
}

// Audited reports whether the log has an entry for e's request, and whether e would change the log.
func (v *View) Audited(e *api.AuditEntry) (isThere, isNews bool) {
	old, isNews := audited(v.txn, e)
	return old != nil, isNews
}

// LastAudit returns the number of the newest entry of the audit log; 0 if there is none.
func (v *View) LastAudit() uint64 { return lastAudit(v.txn) }

func lastAudit(txn *memdb.Txn) (last uint64) {
	for _, part := range auditParts {
		if e, ok := part.edge(txn, primary, true); ok {
			last = max(last, e.Number)
		}
	}
	return last
}

// AuditAfter returns the entries of the audit log with a higher number, the oldest first. It does not read the others.
func (v *View) AuditAfter(number uint64) []*api.AuditEntry {
	var all []*api.AuditEntry
	for _, part := range auditParts {
		all = append(all, part.from(v.txn, primary, ordered(number+1))...)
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

// audit writes an entry as the newest one, in the place of what was known of its request. An entry without a time gets
// that of the command.
func (tx *transaction) audit(e api.AuditEntry) {
	e = ShortAudit(e)
	old, isNews := audited(tx.Txn, &e)
	if !isNews {
		return
	}
	part := auditPartOf(&e)
	e.Number = lastAudit(tx.Txn) + 1
	if e.Time.IsZero() {
		e.Time = tx.now
	}
	if old != nil {
		part.drop(tx, old)
	}
	part.put(tx, &e)
	for *part.size(&tx.counts) > part.limit {
		oldest, _ := part.edge(tx.Txn, primary, false)
		part.drop(tx, oldest)
	}
}
