package state

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	// MaxAudit bounds the audit log, in bytes; the oldest entries are evicted. Entries of restricted clients have a
	// separate limit, MaxRestrictedAudit, so that such a client cannot evict the entries of administrators.
	MaxAudit           = 2 << 20
	MaxRestrictedAudit = 1 << 20
	// MaxAuditKeys bounds the keys that one entry names.
	MaxAuditKeys = 32
	// maxAuditFormer bounds the former values of one entry with their keys, in bytes.
	maxAuditFormer = 2 << 10
	// auditOverhead is the size of an entry excluding its strings, in bytes: roughly the rest of its line in a
	// snapshot.
	auditOverhead = 250
	// auditPageLength is the number of entries in one record of a snapshot, and the unit of eviction.
	auditPageLength = 32
)

const KindAuditRecord = "audit.record"

var auditCommands = []command{declare(KindAuditRecord, applyAuditRecord, requireAdmin)}

// AuditRecord is the body of "audit.record": entries that no other command has carried. It is harmless when
// repeated.
//
// In a command, the Number of an entry is View.LastAudit as it was when the request began. Any existing entry for the
// request has a higher number.
type AuditRecord struct {
	Entries []api.AuditEntry `json:"entries"`
}

func (b *AuditRecord) requires() Feature {
	return requiredIf(slices.ContainsFunc(b.Entries, func(e api.AuditEntry) bool {
		return !e.StartedAt.IsZero() || e.Executor != "" || e.InstanceID != "" || len(e.Former) > 0
	}), FeatureAuditTrail)
}

// FitAudit returns e without the fields that a member lacks.
func (v *View) FitAudit(e api.AuditEntry) api.AuditEntry {
	if !v.Has(FeatureAuditTrail) {
		e.StartedAt, e.Executor, e.InstanceID, e.Former = time.Time{}, "", "", nil
	}
	return e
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
	name  string
	index int // in logs.audit
	limit int
	size  func(*counts) *int
}

var (
	mainAudit       = &auditPart{"audit", 0, MaxAudit, func(c *counts) *int { return &c.audit }}
	restrictedAudit = &auditPart{"restricted-audit", 1, MaxRestrictedAudit, func(c *counts) *int { return &c.restrictedAudit }}
	auditParts      = []*auditPart{mainAudit, restrictedAudit}
)

func (p *auditPart) tableName() string { return p.name }

func (p *auditPart) each(v *View, yield func(rec any) error) error {
	return yieldAll(v.logs.audit[p.index].all(), yield)
}

func (p *auditPart) load(tx *transaction, data json.RawMessage) error {
	page := new(auditPage)
	if err := decodeStrict(data, page); err != nil {
		return err
	}
	pages := &tx.logs.audit[p.index]
	if pages.newest != nil {
		if page.First <= pages.newest.First {
			return errOutOfOrder
		}
		pages.older = append(pages.older, pages.newest) // no view shares the slice yet
	}
	pages.newest = page
	*p.size(&tx.counts) += page.Size
	return nil
}

// replace replaces the pages from i up to j.
func (p *auditPart) replace(tx *transaction, i, j int, with ...*auditPage) {
	pages, size := tx.logs.audit[p.index], p.size(&tx.counts)
	for at := i; at < j; at++ {
		*size -= pages.at(at).Size
	}
	for _, page := range with {
		*size += page.Size
	}
	tx.logs.audit[p.index] = pages.replaced(i, j, with...)
	tx.topics |= topicOther
}

// after calls yield for the entries with a higher number, the newest first, until it returns false. page is an index.
func (p *auditPart) after(l *logs, number uint64, yield func(page int, e *api.AuditEntry) bool) {
	pages := l.audit[p.index]
	for i := pages.len() - 1; i >= 0; i-- {
		for _, e := range slices.Backward(pages.at(i).Entries) {
			if e.Number <= number || !yield(i, e) {
				return
			}
		}
	}
}

// add appends an entry, evicting older ones if necessary.
func (p *auditPart) add(tx *transaction, e *api.AuditEntry) {
	pages := tx.logs.audit[p.index]
	page, at := auditPage{First: e.Number}, pages.len()
	if at > 0 && len(pages.newest.Entries) < auditPageLength {
		at--
		page = *pages.newest
	}
	page.Entries = slices.Concat(page.Entries, []*api.AuditEntry{e})
	page.Size += auditSize(e)
	p.replace(tx, at, pages.len(), &page)
	for *p.size(&tx.counts) > p.limit {
		if p == restrictedAudit && tx.has(featureTenantShares) {
			p.evictFromLargestClient(tx, e)
		} else {
			p.replace(tx, 0, 1)
		}
	}
}

// evictFromLargestClient removes the oldest entries of the client whose entries take the most room, so that one tenant cannot
// displace the entries of the others. It spares the newest entry.
func (p *auditPart) evictFromLargestClient(tx *transaction, newest *api.AuditEntry) {
	pages := tx.logs.audit[p.index].all()
	sizes, largest := map[string]int{}, ""
	for _, page := range pages {
		for _, e := range page.Entries {
			if e != newest {
				sizes[e.Fingerprint] += auditSize(e)
			}
			if sizes[e.Fingerprint] > sizes[largest] {
				largest = e.Fingerprint
			}
		}
	}
	isEvicted := func(e *api.AuditEntry) bool { return e != newest && e.Fingerprint == largest }
	i := slices.IndexFunc(pages, func(page *auditPage) bool { return slices.ContainsFunc(page.Entries, isEvicted) })
	p.remove(tx, i, isEvicted)
}

// remove removes some entries from the page with index i, and deletes the page if it becomes empty.
func (p *auditPart) remove(tx *transaction, i int, isRemoved func(*api.AuditEntry) bool) {
	page := tx.logs.audit[p.index].at(i)
	rest := &auditPage{First: page.First, Size: page.Size}
	for _, e := range page.Entries {
		if isRemoved(e) {
			rest.Size -= auditSize(e)
		} else {
			rest.Entries = append(rest.Entries, e)
		}
	}
	if len(rest.Entries) == 0 {
		p.replace(tx, i, i+1)
		return
	}
	p.replace(tx, i, i+1, rest)
}

func auditPartOf(e *api.AuditEntry) *auditPart {
	if e.Restricted {
		return restrictedAudit
	}
	return mainAudit
}

// auditStrings returns all strings of an entry other than its keys and their former values.
func auditStrings(e *api.AuditEntry) []*string {
	return []*string{&e.ID, &e.User, &e.Protocol, &e.Fingerprint, &e.Address, &e.Member, &e.Target, &e.Action, &e.Object,
		&e.Project, &e.Detail, &e.Result, &e.Reason, &e.Executor, &e.InstanceID}
}

func auditSize(e *api.AuditEntry) int {
	size := auditOverhead
	for _, text := range auditStrings(e) {
		size += len(*text)
	}
	for _, key := range e.Keys {
		size += len(key)
		if value, ok := e.Former[key]; ok {
			size += len(key) + len(value)
		}
	}
	return size
}

// TruncateAudit returns e as the log stores it, with a bounded number of keys and bounded strings.
func TruncateAudit(e api.AuditEntry) api.AuditEntry {
	kept := min(len(e.Keys), MaxAuditKeys)
	e.MoreKeys += len(e.Keys) - kept
	e.Keys = slices.Clone(e.Keys[:kept])
	for _, text := range auditStrings(&e) {
		*text = truncateAuditText(*text)
	}
	former, room := e.Former, maxAuditFormer
	e.Former = nil
	for i, key := range e.Keys {
		e.Keys[i] = truncateAuditText(key)
		value, ok := former[key]
		value = truncateAuditText(value)
		if size := len(e.Keys[i]) + len(value); ok && size <= room {
			collect.Put(&e.Former, e.Keys[i], value)
			room -= size
		}
	}
	return e
}

func truncateAuditText(text string) string {
	return truncate(strings.ToValidUTF8(text, "\uFFFD"), maxKeyText)
}

// auditResults is the order in which the result of a request can change, so that updates for one request may arrive in
// any order and more than once. A request fails as a whole if a later step of it does.
var auditResults = []string{api.AuditStarted, api.AuditUnknown, api.AuditSuccess, api.AuditFailure}

// releasedAuditResults is the order without FeatureAuditTrail.
var releasedAuditResults = []string{api.AuditUnknown, api.AuditStarted, api.AuditSuccess, api.AuditFailure}

// supersedes reports whether e adds information to old, which may be nil, in a store of that command version.
func supersedes(e, old *api.AuditEntry, version int) bool {
	order := auditResults
	if !FeatureAuditTrail.in(version) {
		order = releasedAuditResults
	}
	return old == nil || slices.Index(order, e.Result) > slices.Index(order, old.Result)
}

// audited returns the log's entry for e's request with the index of its page, or nil.
func audited(l *logs, e *api.AuditEntry) (page int, old *api.AuditEntry) {
	auditPartOf(e).after(l, e.Number, func(p int, other *api.AuditEntry) bool {
		if other.ID == e.ID {
			page, old = p, other
		}
		return old == nil
	})
	return page, old
}

// Audited reports whether the log has an entry for e's request, and whether e would change the log.
func (v *View) Audited(e *api.AuditEntry) (exists, isNewer bool) {
	_, old := audited(&v.logs, e)
	return old != nil, supersedes(e, old, v.CommandVersion())
}

// FindAudit returns the newest entry of the audit log that matches, or else an empty one.
func (v *View) FindAudit(matches func(*api.AuditEntry) bool) (_ *api.AuditEntry, found bool) {
	newest := &api.AuditEntry{}
	for _, part := range auditParts {
		part.after(&v.logs, newest.Number, func(_ int, e *api.AuditEntry) bool {
			if matches(e) {
				newest, found = e, true
			}
			return newest != e
		})
	}
	return newest, found
}

// LastAudit returns the number of the newest entry of the audit log; 0 if there is none.
func (v *View) LastAudit() uint64 { return v.logs.lastAudit() }

func (l *logs) lastAudit() (last uint64) {
	for _, part := range auditParts {
		part.after(l, last, func(_ int, e *api.AuditEntry) bool {
			last = e.Number
			return false
		})
	}
	return last
}

// AuditCompleteSince returns the time from which on the audit log has lost no entry to eviction; false if there is no such time,
// because the entries of restricted clients are not evicted in order.
func (v *View) AuditCompleteSince() (time.Time, bool) {
	mayHaveEvicted := func(p *auditPart) bool { return *p.size(&v.counts) > p.limit/2 }
	switch {
	case mayHaveEvicted(restrictedAudit):
		return time.Time{}, false
	case mayHaveEvicted(mainAudit):
		return v.logs.audit[mainAudit.index].at(0).Entries[0].Time, true
	}
	return time.Time{}, true
}

// AuditAfter returns the entries of the audit log with a higher number, the oldest first. It does not read the others.
func (v *View) AuditAfter(number uint64) []*api.AuditEntry {
	var all []*api.AuditEntry
	for _, part := range auditParts {
		part.after(&v.logs, number, func(_ int, e *api.AuditEntry) bool {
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
	page, old := audited(&tx.logs, &e)
	if !supersedes(&e, old, tx.version) {
		return
	}
	if tx.has(FeatureAuditTrail) {
		e.Executor = keyIf(e.Result == api.AuditStarted, tx.cmd.Origin)
		e.InstanceID = tx.auditedInstance(&e, old)
	}
	part := auditPartOf(&e)
	e.Number = tx.logs.lastAudit() + 1
	if e.Time.IsZero() {
		e.Time = tx.now
	}
	if old != nil {
		part.remove(tx, page, func(other *api.AuditEntry) bool { return other == old })
	}
	part.add(tx, &e)
}

// auditedInstance returns the ID of the instance that an entry is about, or "". The name is resolved once for each request, and first
// in the tables before the command, because the command may rename or delete the instance.
func (tx *transaction) auditedInstance(e, old *api.AuditEntry) string {
	if old != nil && old.InstanceID != "" {
		return old.InstanceID
	}
	rest, isInstance := strings.CutPrefix(e.Object, "instances/")
	if e.InstanceID != "" || !isInstance {
		return e.InstanceID
	}
	name, _, _ := strings.Cut(rest, "/")
	for _, view := range []*View{{txn: tx.before}, tx.view()} {
		if i, ok := view.InstanceNamed(e.Project, name); ok {
			return i.ID
		}
	}
	return ""
}
