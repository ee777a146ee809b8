package state

import (
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Types of warnings. The first four are the protocol's.
const (
	WarnOffline            = "Offline cluster member"
	WarnPool               = "Storage pool unavailable"
	WarnNetwork            = "Network unavailable"
	WarnInstance           = "Failed to autostart instance"
	WarnClusterCertificate = "Cluster certificate expires"
	WarnMemberCertificate  = "Member certificate expires"
	WarnClientCertificate  = "Client certificate expires"
	WarnInstanceDeletion   = "Failed to delete instance"
	WarnSchedule           = "Failed to create scheduled snapshot"
	WarnReplica            = "Replica degraded"
	WarnReplicaDiffers     = "Replica differed from its source"
	WarnFailover           = "Automatic failover unavailable"
	WarnDiverged           = "Diverged copy of an instance"
	WarnSlow               = "Slow cluster member"
	WarnImage              = "Unknown image"
	WarnDiskFull           = "Disk full"
	WarnFirewall           = "Network blocked by firewall"
	WarnACL                = "Network ACL not enforceable"
	WarnListener           = "Unable to listen on an address"
	WarnPoolCleanup        = "Failed to free the space of deleted volumes"
	WarnPoolDegraded       = "Storage pool full or slow"
	WarnZFSEncryption      = "Encrypted pool on an unsafe ZFS version"
	// WarnWebhook is raised and resolved by its member.
	WarnWebhook = "Notifications not delivered"
	// WarnMoveCleanup is raised by its member, and resolved by the leader.
	WarnMoveCleanup = "Failed to clean up after a move"
	// WarnUnknownData is raised and resolved by its member, and the other types by the leader.
	WarnUnknownData = "Unknown volumes or containers"
)

const (
	// MaxWarnings bounds the number of warnings. When it is reached, the oldest resolved warning makes room for a new
	// one.
	MaxWarnings = 1000
	// ResolvedTime is for how long a resolved warning is kept.
	ResolvedTime = 24 * time.Hour
)

// A Problem is a condition that the leader has observed. There is one warning for each combination of Type, Member,
// Project and Entity.
type Problem struct {
	Type string `json:"type"`
	// Member is the ID of the member that the problem is about; empty for the whole cluster.
	Member string `json:"member,omitempty"`
	// Project is that of the entity; empty if the entity is in no project.
	Project string `json:"project,omitempty"`
	// Entity is the ID of a pool, network or instance, the fingerprint of a client's certificate, or the cause of a
	// member's slowness.
	Entity   string `json:"entity,omitempty"`
	Severity string `json:"severity"`
	Message  string `json:"message"`
}

// A WarningState is api.WarningNew, WarningAcknowledged or WarningResolved.
type WarningState string

// A Warning is kept until its cause has been gone for ResolvedTime, or until it is deleted.
type Warning struct {
	UUID string `json:"uuid"`
	Problem
	// Updated is when the Status began.
	Status  WarningState `json:"status"`
	Updated time.Time    `json:"updated"`
	// Count is how often the problem was seen. FirstSeen and LastSeen say when.
	Count     int       `json:"count"`
	FirstSeen time.Time `json:"first_seen"`
	LastSeen  time.Time `json:"last_seen"`
}

const (
	KindWarningReport = "warning.report"
	KindWarningStatus = "warning.status"
	KindWarningDelete = "warning.delete"
)

var warningCommands = []command{
	declare(KindWarningReport, applyWarningReport, requireAdmin),
	declare(KindWarningStatus, applyWarningStatus, requireAdmin),
	declare(KindWarningDelete, applyWarningDelete, requireAdmin),
}

// WarningReport is the body of "warning.report": the leader has seen problems, or has seen that the causes
// of warnings are gone. It is harmless if the member or warning is gone meanwhile.
type WarningReport struct {
	Raise   []WarningRaise `json:"raise,omitempty"`
	Resolve []string       `json:"resolve,omitempty"` // UUIDs
}

// WarningRaise says that a problem was seen. UUID is for the new warning, if there is none about the problem yet.
type WarningRaise struct {
	UUID string `json:"uuid"`
	Problem
}

// WarningStatus is the body of "warning.status": it acknowledges a warning, or resets it to new. It is
// rejected with NotFound if the warning is not there.
type WarningStatus struct {
	UUID   string       `json:"uuid"`
	Status WarningState `json:"status"`
}

// WarningDelete is the body of "warning.delete". It is rejected with NotFound if the warning is not there.
type WarningDelete struct {
	UUID string `json:"uuid"`
}

var warningTable = &table[Warning]{
	name:  "warning",
	topic: topicOther,
	indexes: []index[Warning]{
		{name: primary, key: func(w *Warning) string { return w.UUID }},
		{name: "place", key: func(w *Warning) string { return w.key() }},
		{name: "project", key: func(w *Warning) string { return w.Project }, many: true},
	},
	limit:   MaxWarnings,
	member:  cascade(func(w *Warning) *string { return &w.Member }),
	project: retain[Warning](), // the warning is resolved when its entity is gone
}

// key returns the key that deduplicates warnings about a problem.
func (s *Problem) key() string {
	return strings.Join([]string{s.Type, s.Member, s.Project, s.Entity}, "\x01")
}

// Warning returns the warning with that UUID, a resolved one too.
func (v *View) Warning(uuid string) (*Warning, bool) { return warningTable.get(v.txn, primary, uuid) }

// WarningOf returns the warning about a problem.
func (v *View) WarningOf(s Problem) (*Warning, bool) {
	return warningTable.get(v.txn, "place", s.key())
}

// Warnings returns all warnings, resolved ones too, by UUID.
func (v *View) Warnings() []*Warning { return warningTable.list(v.txn, primary) }

// OpenWarnings returns the problems of the unresolved warnings of one type.
func (v *View) OpenWarnings(kind string) []Problem {
	open := collect.Filter(v.Warnings(), func(w *Warning) bool { return w.Type == kind && w.Status != api.WarningResolved })
	return collect.Map(open, func(w *Warning) Problem { return w.Problem })
}

func applyWarningReport(tx *transaction, b *WarningReport) (any, error) {
	for _, uuid := range b.Resolve {
		if w, ok := warningTable.get(tx.Txn, primary, uuid); ok && w.Status != api.WarningResolved {
			tx.setWarning(w, api.WarningResolved)
			tx.emitWarning(w, "resolved")
		}
	}
	for _, r := range b.Raise {
		if err := tx.raise(r); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// raise counts a problem that was seen. An acknowledged warning stays acknowledged while its cause lasts and its
// severity stays the same.
func (tx *transaction) raise(r WarningRaise) error {
	if err := checkKey("warning UUID", r.UUID); err != nil {
		return err
	}
	if len(r.key()) > 4*maxKeyText {
		return badRequest("what a warning is about has %d bytes, the limit is %d", len(r.key()), 4*maxKeyText)
	}
	if _, ok := activeMember(tx.Txn, r.Member); r.Member != "" && !ok {
		return nil // removed meanwhile
	}
	w := &Warning{UUID: r.UUID, Status: api.WarningNew, Updated: tx.now, FirstSeen: tx.now}
	if old, ok := warningTable.get(tx.Txn, "place", r.key()); ok {
		c := *old
		w = &c
	} else if _, taken := warningTable.get(tx.Txn, primary, r.UUID); taken {
		return badRequest("warning %s is about something else", r.UUID)
	} else if !tx.roomForWarning(r.Project) {
		return nil
	}
	isNew := w.Status == api.WarningResolved || w.Severity != r.Severity
	if isNew {
		w.Status, w.Updated = api.WarningNew, tx.now
	}
	w.Problem = r.Problem
	w.Message = TruncateReason(r.Message)
	w.Count++
	w.LastSeen = tx.now
	warningTable.put(tx, w)
	if isNew {
		tx.emitWarning(w, "created")
	}
	return nil
}

// emitWarning adds the event warning-created or warning-resolved. Its context suffices for a notification.
func (tx *transaction) emitWarning(w *Warning, what string) {
	if !tx.has(featureNotifications) {
		return
	}
	context := map[string]any{"type": w.Type, "severity": w.Severity, "message": w.Message, "location": tx.view().MemberName(w.Member)}
	tx.add(Event{Action: "warning-" + what, Source: source("/1.0/warnings", w.UUID), Project: w.Project, Context: context})
}

// roomForWarning reports whether another warning of a project can be stored. If the table or the project's share is full, it
// drops the oldest resolved warning in it. Failing that, an open warning of a restricted project yields to any other warning.
func (tx *transaction) roomForWarning(project string) bool {
	isResolved := func(w *Warning) bool { return w.Status == api.WarningResolved }
	share, isLimited := tx.shareOf(project, MaxWarnings)
	if isLimited {
		if own := warningTable.list(tx.Txn, "project", project); len(own) >= share {
			return tx.evictWarning(collect.Filter(own, isResolved))
		}
	}
	if !warningTable.isFull(tx.counts) {
		return true
	}
	all := warningTable.list(tx.Txn, primary)
	return tx.evictWarning(collect.Filter(all, isResolved)) || !isLimited && tx.evictWarning(collect.Filter(all, tx.isTenantWarning))
}

func (tx *readTx) isTenantWarning(w *Warning) bool {
	_, isLimited := tx.shareOf(w.Project, MaxWarnings)
	return isLimited
}

// evictWarning drops the oldest of some warnings, and reports whether there was one.
func (tx *transaction) evictWarning(candidates []*Warning) bool {
	if len(candidates) == 0 {
		return false
	}
	warningTable.drop(tx, slices.MinFunc(candidates, func(a, b *Warning) int { return a.Updated.Compare(b.Updated) }))
	return true
}

// StorableRaises returns the raises of a report for which there is room. Proposing the others would have no effect, and would
// be repeated for as long as their problems last.
func (v *View) StorableRaises(report WarningReport) (storable []WarningRaise) {
	if len(report.Raise) == 0 {
		return nil
	}
	tx, resolved := v.read(), distinct(report.Resolve)
	open, byProject, yielding := 0, map[string]int{}, 0
	for _, w := range v.Warnings() {
		if _, ends := slices.BinarySearch(resolved, w.UUID); ends || w.Status == api.WarningResolved {
			continue
		}
		open++
		byProject[w.Project]++
		if tx.isTenantWarning(w) {
			yielding++
		}
	}
	for _, r := range report.Raise {
		share, isLimited := tx.shareOf(r.Project, MaxWarnings)
		switch w, exists := v.WarningOf(r.Problem); {
		case exists && w.Status != api.WarningResolved:
		case byProject[r.Project] >= share, open >= MaxWarnings && (isLimited || yielding == 0):
			continue
		case open >= MaxWarnings:
			yielding--
		default:
			open++
			byProject[r.Project]++
		}
		storable = append(storable, r)
	}
	return storable
}

func (tx *transaction) setWarning(w *Warning, status WarningState) {
	c := *w
	c.Status, c.Updated = status, tx.now
	warningTable.put(tx, &c)
}

// sweepWarnings evicts warnings that have been resolved for long enough.
func (tx *transaction) sweepWarnings() {
	for _, w := range warningTable.list(tx.Txn, primary) {
		if w.Status == api.WarningResolved && !tx.now.Before(w.Updated.Add(ResolvedTime)) {
			warningTable.drop(tx, w)
		}
	}
}

func applyWarningStatus(tx *transaction, b *WarningStatus) (any, error) {
	w, ok := warningTable.get(tx.Txn, primary, b.UUID)
	if !ok {
		return nil, warningNotFound()
	}
	action := "warning-acknowledged"
	switch b.Status {
	case api.WarningAcknowledged:
	case api.WarningNew:
		action = "warning-reset"
	default:
		return nil, badRequest("a warning is not set to %q", b.Status)
	}
	tx.setWarning(w, b.Status)
	tx.emit(action, source("/1.0/warnings", w.UUID), nil)
	return nil, nil
}

func applyWarningDelete(tx *transaction, b *WarningDelete) (any, error) {
	w, ok := warningTable.get(tx.Txn, primary, b.UUID)
	if !ok {
		return nil, warningNotFound()
	}
	warningTable.drop(tx, w)
	tx.emit("warning-deleted", source("/1.0/warnings", w.UUID), nil)
	return nil, nil
}

func warningNotFound() error {
	return api.Errorf(api.NotFound, "Warning not found").WithHint("see incus warning list --all")
}
