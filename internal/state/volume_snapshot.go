package state

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A SnapshotPhase says whether a snapshot is being created, complete, or being deleted.
type SnapshotPhase string

// Phases of a Snapshot.
const (
	// SnapshotCreating: the parent's member is writing the data. The name is taken, but clients do not see the snapshot.
	SnapshotCreating SnapshotPhase = "creating"
	// SnapshotCreated: the snapshot is complete, or becomes so together with its parent.
	SnapshotCreated SnapshotPhase = "created"
	// SnapshotDeleting: the parent's member is removing the data. The name is already free.
	SnapshotDeleting SnapshotPhase = "deleting"
)

// A Snapshot is the row of a read-only copy of an instance or a custom volume. It belongs to the member of its parent, and
// is dropped with the parent's row.
type Snapshot struct {
	// ID is a UUID that names the snapshot's volume.
	ID string `json:"id"`
	// Parent is the ID of the instance or volume. Project and Pool are the parent's.
	Parent  string        `json:"parent"`
	Project string        `json:"project"`
	Pool    string        `json:"pool"`
	Name    string        `json:"name"`
	Phase   SnapshotPhase `json:"phase"`
	// Description and Config are those that the parent had.
	Description string            `json:"description,omitempty"`
	Config      map[string]string `json:"config,omitempty"`
	// Instance is nil for the snapshot of a custom volume.
	Instance  *InstanceSnapshot `json:"instance,omitempty"`
	CreatedAt time.Time         `json:"created_at"`
	// ExpiresAt is zero for never.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	// ExpiryUnconfirmed suspends the expiry after a restore; see SnapshotConfirm. Command version 6 introduced it.
	ExpiryUnconfirmed bool `json:"expiry_unconfirmed,omitempty"`
	// Size is what the snapshot counts towards the project's disk limits: the size of its parent, in bytes; 0 if it had none.
	Size int64 `json:"size,omitempty"`
	// Run is the time of the scheduled run that took the snapshot; zero for all others.
	Run time.Time `json:"run,omitzero"`
	// CopiedFrom is the ID of the parent from which a copy took the snapshot.
	CopiedFrom string `json:"copied_from,omitempty"`
	// ImportedFrom is set for a snapshot that came in an archive. It has the ID of the exported parent, and then that
	// snapshot's Origins; or only UnknownOrigin. Command version 4 introduced it.
	ImportedFrom []string `json:"imported_from,omitempty"`
	// Startup is true if the schedule @startup took the snapshot. Command version 4 introduced it.
	Startup bool `json:"startup,omitempty"`
	// Parts are the snapshots of custom volumes that were taken with that of an instance. Command version 4 introduced it.
	Parts []SnapshotPart `json:"parts,omitempty"`
	// ScheduledPart is true for a part of an instance's scheduled snapshot. Command version 6 introduced it.
	ScheduledPart bool `json:"scheduled_part,omitempty"`
}

// UnknownOrigin stands for the parent of an archive that does not name it.
const UnknownOrigin = "unknown"

// Origins returns the IDs of the parents from which the snapshot came, nearest first; none if it was taken of its parent.
func (s *Snapshot) Origins() []string {
	if s.CopiedFrom != "" {
		return []string{s.CopiedFrom}
	}
	return s.ImportedFrom
}

// IsScheduled reports whether the parent's own snapshots.schedule took the snapshot.
func (s *Snapshot) IsScheduled() bool { return s.Startup || !s.Run.IsZero() || s.ScheduledPart }

// An InstanceSnapshot holds the fields that an Instance had, besides its description and configuration.
type InstanceSnapshot struct {
	Architecture string                       `json:"architecture"`
	Ephemeral    bool                         `json:"ephemeral,omitempty"`
	Profiles     []string                     `json:"profiles"`
	Devices      map[string]map[string]string `json:"devices,omitempty"`
	Image        string                       `json:"image,omitempty"`
	LastUsedAt   time.Time                    `json:"last_used_at,omitzero"`
}

// Of returns a mutable copy of the parent i with the settings that it had in the snapshot.
func (s *Snapshot) Of(i *Instance) *Instance {
	then, had := *i, s.Instance
	then.Description, then.Config = s.Description, s.Config
	then.Architecture = had.Architecture
	then.Ephemeral = had.Ephemeral
	then.Profiles = had.Profiles
	then.Devices = had.Devices
	then.Image = had.Image
	then.LastUsedAt = had.LastUsedAt
	return then.Clone()
}

var snapshotTable = &table[Snapshot]{
	name:  "snapshot",
	topic: topicEntities,
	indexes: []index[Snapshot]{
		{name: primary, key: func(s *Snapshot) string { return s.ID }},
		{name: "name", key: func(s *Snapshot) string {
			return keyIf(s.Phase != SnapshotDeleting, snapshotNameKey(s.Parent, len(s.Name), s.Name))
		}},
		{name: "age", key: func(s *Snapshot) string { return s.Parent + separator + orderedTime(s.CreatedAt) + s.ID }},
		{name: "expiry", key: func(s *Snapshot) string {
			return keyIf(s.Phase == SnapshotCreated && !s.ExpiresAt.IsZero() && !s.ExpiryUnconfirmed, orderedTime(s.ExpiresAt)+s.ID)
		}},
		{name: "unsettled", key: func(s *Snapshot) string { return keyIf(s.Phase != SnapshotCreated, s.Parent+separator+s.ID) }},
	},
	limit:   MaxAllSnapshots,
	charges: snapshotCharges,
	count:   func(c *counts, s *Snapshot, n int) { c.snapshotBytes += n * s.rowBytes() },
	derive:  (*transaction).accountSnapshot,
	project: custom[Snapshot]("followParents", "relocateSnapshots"),
}

// snapshotNameKey orders a parent's names by length first, so that numbers after a common prefix sort numerically.
func snapshotNameKey(parent string, length int, name string) string {
	return parent + separator + ordered(uint64(length)) + name
}

// rowBytes returns the size of the texts that users control.
func (s *Snapshot) rowBytes() int {
	n := len(s.Description) + textSize(s.Config)
	for _, part := range s.Parts {
		n += len(part.ID) + len(part.Pool) + len(part.Volume)
	}
	if s.Instance != nil {
		for _, name := range s.Instance.Profiles {
			n += len(name)
		}
		for _, name := range slices.Sorted(maps.Keys(s.Instance.Devices)) {
			n += len(name) + textSize(s.Instance.Devices[name])
		}
	}
	return n
}

// A snapshotTotal sums up the snapshots of one parent.
type snapshotTotal struct {
	parent               string
	rows, created, bytes int
}

// snapshotTotalTable is derived from snapshotTable, so it is not persisted.
var snapshotTotalTable = &table[snapshotTotal]{
	name:    "snapshot-total",
	indexes: []index[snapshotTotal]{{name: primary, key: func(t *snapshotTotal) string { return t.parent }}},
}

func snapshotTotalOf(txn *memdb.Txn, parent string) snapshotTotal {
	if t, ok := snapshotTotalTable.get(txn, primary, parent); ok {
		return *t
	}
	return snapshotTotal{parent: parent}
}

// accountSnapshot updates the totals and the project's usage when a row is added (n is 1) or removed (n is -1).
func (tx *transaction) accountSnapshot(s *Snapshot, n int) {
	tx.snapshots = append(tx.snapshots, s)
	t := snapshotTotalOf(tx.Txn, s.Parent)
	t.rows += n
	t.bytes += n * s.rowBytes()
	if s.Phase == SnapshotCreated {
		t.created += n
	}
	if t.rows == 0 {
		snapshotTotalTable.drop(tx, &t)
	} else {
		snapshotTotalTable.put(tx, &t)
	}
	for _, pool := range []string{"", s.Pool} {
		u := usageIn(tx.Txn, s.Project, pool).withSnapshots(s.Size, n)
		tx.storeUsage(&u)
	}
}

// Snapshot returns the snapshot with that ID, in any phase.
func (v *View) Snapshot(id string) (*Snapshot, bool) { return snapshotTable.get(v.txn, primary, id) }

// SnapshotNamed returns a parent's complete snapshot of that name.
func (v *View) SnapshotNamed(parent, name string) (*Snapshot, bool) {
	s, ok := snapshotNamed(v.txn, parent, name)
	if !ok || s.Phase != SnapshotCreated {
		return nil, false
	}
	return s, true
}

func snapshotNamed(txn *memdb.Txn, parent, name string) (*Snapshot, bool) {
	return snapshotTable.get(txn, "name", snapshotNameKey(parent, len(name), name))
}

// Snapshots returns a parent's complete snapshots, oldest first.
func (v *View) Snapshots(parent string) []*Snapshot {
	return slices.DeleteFunc(v.AllSnapshots(parent), func(s *Snapshot) bool { return s.Phase != SnapshotCreated })
}

// AllSnapshots returns a parent's snapshots in every phase, oldest first.
func (v *View) AllSnapshots(parent string) []*Snapshot { return snapshotsOf(v.txn, parent) }

func snapshotsOf(txn *memdb.Txn, parent string) []*Snapshot {
	return snapshotTable.withPrefix(txn, "age", parent+separator)
}

// SnapshotCount returns the number of a parent's complete snapshots, in constant time.
func (v *View) SnapshotCount(parent string) int { return snapshotTotalOf(v.txn, parent).created }

// UnsettledSnapshots returns the snapshots that are being created or deleted: those of a parent or, if that is empty, all.
func (v *View) UnsettledSnapshots(parent string) []*Snapshot {
	return snapshotTable.withPrefix(v.txn, "unsettled", keyIf(parent != "", parent+separator))
}

// ExpiredSnapshots returns the complete snapshots of all members that have expired by now. The newest snapshot of a
// schedule does not expire, because the schedule may have paused or failed since.
func (v *View) ExpiredSnapshots(now time.Time) (expired []*Snapshot) {
	rows, err := v.txn.Get(snapshotTable.name, "expiry")
	must(err)
	for obj := rows.Next(); obj != nil && !obj.(*Snapshot).ExpiresAt.After(now); obj = rows.Next() {
		if s := obj.(*Snapshot); !v.isNewestOfSchedule(s) {
			expired = append(expired, s)
		}
	}
	return expired
}

// isNewestOfSchedule reports whether a schedule has taken s, and has completed no newer snapshot. A volume can have snapshots of two
// schedules: its own, and that of its instance.
func (v *View) isNewestOfSchedule(s *Snapshot) bool {
	parent, _ := v.Subject(s.Parent)
	// A copy or an import does not tell how its snapshots were taken, so they count for the schedule that came with them.
	isOfSchedule := func(s *Snapshot) bool {
		return s.IsScheduled() || len(s.Origins()) > 0 && !s.ExpiresAt.IsZero() && parent.Config["snapshots.schedule"] != ""
	}
	if !isOfSchedule(s) {
		return false
	}
	rows, err := v.txn.GetReverse(snapshotTable.name, "age_prefix", s.Parent+separator)
	must(err)
	for obj := rows.Next(); obj != nil && obj.(*Snapshot).ID != s.ID; obj = rows.Next() {
		if newer := obj.(*Snapshot); newer.Phase == SnapshotCreated && isOfSchedule(newer) && newer.ScheduledPart == s.ScheduledPart {
			return false
		}
	}
	return true
}

// SnapshotURL returns a snapshot's URL in the API. That of a volume's snapshot does not name the member.
func (v *View) SnapshotURL(s *Snapshot) string {
	p, _ := v.Subject(s.Parent)
	return p.SnapshotURL(s.Name)
}

// NextSnapshotName returns the name that a pattern yields for a parent's next snapshot. A %d stands for the highest number
// in use plus one. A pattern without one gets the suffix -%d if the name is taken.
func (v *View) NextSnapshotName(parent, pattern string) string {
	return nextSnapshotName(v.txn, parent, pattern)
}

func nextSnapshotName(txn *memdb.Txn, parent, pattern string) string {
	prefix, suffix, numbered := strings.Cut(pattern, "%d")
	if !numbered {
		if _, taken := snapshotNamed(txn, parent, pattern); !taken {
			return pattern
		}
		prefix += "-"
	}
	const maxDigits = 18
	var next uint64
	for digits := 1; digits <= maxDigits; digits++ {
		rows, err := txn.GetReverse(snapshotTable.name, "name_prefix", snapshotNameKey(parent, len(prefix)+digits+len(suffix), prefix))
		must(err)
		for obj := rows.Next(); obj != nil; obj = rows.Next() {
			text, matches := strings.CutSuffix(obj.(*Snapshot).Name[len(prefix):], suffix)
			if n, err := strconv.ParseUint(text, 10, 64); matches && err == nil {
				next = max(next, n+1)
				break
			}
		}
	}
	return prefix + strconv.FormatUint(next, 10) + suffix
}

// A Subject is an instance or a custom volume: something that has data, and can be snapshotted, exported or backed up.
type Subject struct {
	ID, Project, Pool, Name string
	// MemberID is the member that has the data.
	MemberID   string
	Generation uint64
	// Exactly one of Instance and Volume is set.
	Instance *Instance
	Volume   *Entity
	// Config includes the keys of an instance's profiles.
	Config map[string]string
	// Size is that of the root disk or volume, in bytes; 0 if it has none.
	Size int64
	// Ready is false while the parent is being created or deleted, and while it is marked as lacking data.
	Ready bool
}

// Subject returns the instance or custom volume with that ID, in any phase.
func (v *View) Subject(id string) (Subject, bool) { return subjectByID(v.txn, id) }

func subjectByID(txn *memdb.Txn, id string) (Subject, bool) {
	if i, ok := instanceTable.get(txn, primary, id); ok {
		all := expandForRules(txn, i)
		return Subject{
			ID: id, Project: i.Project, Pool: all.pool, Name: i.Name, MemberID: i.MemberID, Generation: i.Generation, Instance: i,
			Config: all.Config, Size: all.disk, Ready: i.Phase == InstanceCreated && !i.lacksRoot(),
		}, true
	}
	e, ok := entityTable.get(txn, primary, id)
	if !ok || e.Kind != EntityVolume {
		return Subject{}, false
	}
	size, _ := e.volumeSize()
	return Subject{
		ID: id, Project: e.Project, Pool: e.Pool, Name: e.Name, MemberID: e.Home(), Volume: e,
		Config: e.Config, Size: size, Ready: !e.Deleting && !e.Filling && !e.Members[e.Home()].NotCreated && !e.isMarked(),
	}, true
}

// SnapshotURL returns the URL of the parent's snapshot of that name.
func (p Subject) SnapshotURL(name string) string {
	path := source("/1.0/instances", p.Name)
	if p.Volume != nil {
		path = api.StorageVolumeURL(p.Pool, p.Name, "", "")
	}
	return api.InProject(path+"/snapshots/"+url.PathEscape(name), p.Project)
}

// String names the parent in messages.
func (p Subject) String() string {
	if p.Volume != nil {
		return "volume " + strconv.Quote(p.Name)
	}
	return "instance " + strconv.Quote(p.Name)
}

func (tx *transaction) emitSnapshot(p Subject, s *Snapshot, what string, context map[string]any, by *api.EventRequestor) {
	e := Event{Action: "instance-snapshot-" + what, Source: p.SnapshotURL(s.Name), Project: p.Project, Context: context, Requestor: by}
	if p.Volume != nil {
		e.Action = "storage-volume-snapshot-" + what
		e.Context = tx.volumeContext(p.Volume, what, context)
	} else {
		e.Name = p.Name + "/" + s.Name
	}
	tx.add(e)
}
