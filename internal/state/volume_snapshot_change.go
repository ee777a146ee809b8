package state

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"incusd/api"
)

const (
	KindSnapshotCreate = "snapshot.create"
	KindSnapshotAdd    = "snapshot.add"
	KindSnapshotSettle = "snapshot.settle"
	KindSnapshotDelete = "snapshot.delete"
	KindSnapshotRename = "snapshot.rename"
	KindSnapshotUpdate = "snapshot.update"
)

var snapshotCommands = []command{
	declare(KindSnapshotCreate, applySnapshotCreate,
		requireParents(func(_ *readTx, b *SnapshotCreate) []string {
			return append([]string{b.Parent}, slices.Sorted(maps.Keys(b.Volumes))...)
		})),
	declare(KindSnapshotAdd, applySnapshotAdd, authorizeSnapshotAdd),
	declare(KindSnapshotSettle, applySnapshotSettle, requireAdmin),
	declare(KindSnapshotDelete, applySnapshotDelete,
		requireParents(func(tx *readTx, b *SnapshotDelete) []string { return tx.parentsOfSnapshot(b.ID) })),
	declare(KindSnapshotRename, applySnapshotRename,
		requireProject(func(tx *readTx, b *SnapshotRename) string { return tx.projectOfSnapshot(b.ID) })),
	declare(KindSnapshotUpdate, applySnapshotUpdate,
		requireParents(func(tx *readTx, b *SnapshotUpdate) []string { return tx.parentsOfSnapshot(b.ID) })),
}

// SnapshotCreate is the body of "snapshot.create": a snapshot in the phase SnapshotCreating, with the parent's
// current settings. Its result is the name.
type SnapshotCreate struct {
	ID         string `json:"id"`
	Parent     string `json:"parent"`
	Generation uint64 `json:"generation,omitempty"`
	// Pattern is used if Name is empty; see View.NextSnapshotName.
	Name      string    `json:"name,omitempty"`
	Pattern   string    `json:"pattern,omitempty"`
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	// Run is the time of a scheduled run, and LastRun the SnapshotSchedule.LastRun that it follows. The command is rejected
	// with PreconditionFail if that has changed, or if another run is unsettled.
	Run     time.Time `json:"run,omitzero"`
	LastRun time.Time `json:"last_run,omitzero"`
	// Startup is Snapshot.Startup. Command version 4 introduced it.
	Startup bool `json:"startup,omitempty"`
	// Volumes has the IDs of the Snapshot.Parts, by those of their custom volumes. Command version 4 introduced it.
	Volumes map[string]string `json:"volumes,omitempty"`

	// scheduledPart is Snapshot.ScheduledPart. Only createParts sets it.
	scheduledPart bool
}

func applySnapshotCreate(tx *transaction, b *SnapshotCreate) (any, error) {
	p, err := tx.ownedParent(b.Parent, b.Generation)
	if err != nil {
		return nil, err
	}
	if !p.Ready {
		return nil, errParentNotReady(p)
	}
	if err := cmp.Or(checkNotMoving(tx.Txn, p.ID), checkData(tx.Txn, p.ID)); err != nil {
		return nil, err
	}
	if !b.Run.IsZero() && !tx.isNextRun(p.ID, b.LastRun) {
		return nil, refuse(api.PreconditionFail)
	}
	s := Snapshot{ID: b.ID, Name: b.Name, Phase: SnapshotCreating, CreatedAt: tx.now, ExpiresAt: b.ExpiresAt, Run: b.Run, Size: p.Size}
	s.Startup, s.ScheduledPart = b.Startup, b.scheduledPart
	if s.Name == "" {
		s.Name = nextSnapshotName(tx.Txn, p.ID, b.Pattern)
	}
	if i := p.Instance; i != nil {
		s.Description, s.Config = i.Description, i.Config
		s.Instance = &InstanceSnapshot{
			Architecture: i.Architecture, Ephemeral: i.Ephemeral, Profiles: i.Profiles, Devices: i.Devices, Image: i.Image,
			LastUsedAt: i.LastUsedAt,
		}
	} else {
		s.Description, s.Config = p.Volume.Description, p.Volume.Config
	}
	if err := tx.createParts(p, &s, b.Volumes); err != nil {
		return nil, err
	}
	if err := tx.permitSnapshots(p.Project, p.Pool, p.Size, 1); err != nil {
		return nil, err
	}
	// Another leader's clock may be slightly behind.
	return s.Name, tx.insertSnapshot(p, s, time.Second)
}

// SnapshotAdd is the body of "snapshot.add": snapshots that were taken elsewhere, oldest first. Each has the phase
// SnapshotCreating or, if the parent is still being created and takes them along when that fails, SnapshotCreated.
type SnapshotAdd struct {
	Parent     string     `json:"parent"`
	Generation uint64     `json:"generation,omitempty"`
	Snapshots  []Snapshot `json:"snapshots"`
	// Recovered says that an administrator has found the data in the parent's pool, so the project's rules do not apply.
	Recovered bool `json:"recovered,omitempty"`
}

func applySnapshotAdd(tx *transaction, b *SnapshotAdd) (any, error) {
	tx.recovers = b.Recovered
	p, err := tx.ownedParent(b.Parent, b.Generation)
	if err != nil {
		return nil, err
	}
	if p.Instance != nil && p.Instance.Phase == InstanceDeleting || p.Volume != nil && p.Volume.Deleting {
		return nil, errParentNotReady(p)
	}
	if err := checkNotMoving(tx.Txn, p.ID); err != nil {
		return nil, err
	}
	for _, s := range b.Snapshots {
		if s.Phase != SnapshotCreating && s.Phase != SnapshotCreated || (s.Instance == nil) != (p.Instance == nil) {
			return nil, badRequest("Snapshot %.80q does not fit %s", s.Name, p)
		}
		if !b.Recovered || !tx.has(FeatureScheduledParts) { // the schedule of another parent has taken it
			s.Run, s.ScheduledPart = time.Time{}, false
		}
		s.ExpiryUnconfirmed = false
		s.Size = adoptedSize(p, s.Size)
		if s.CreatedAt.IsZero() {
			s.CreatedAt = tx.now
		}
		if err := tx.permitSnapshots(p.Project, p.Pool, s.Size, 1); err != nil && !b.Recovered {
			return nil, err
		}
		if err := tx.insertSnapshot(p, s, MaxSnapshots*time.Nanosecond); err != nil {
			return nil, err
		}
		if b.Recovered {
			tx.emitSnapshot(p, &s, "created", map[string]any{"recovered": true}, nil)
		}
	}
	return nil, nil
}

func authorizeSnapshotAdd(tx *readTx, p *principal, b *SnapshotAdd) error {
	if b.Recovered {
		return requireAdmin(tx, p, b)
	}
	// A client may create a volume, with its snapshots, in a project that it only inherits from.
	return requireCreate(func(b *SnapshotAdd) (project, feature string) {
		parent, _ := subjectByID(tx.Txn, b.Parent)
		return parent.Project, keyIf(parent.Volume != nil, ProjectFeatureVolumes)
	})(tx, p, b)
}

// insertSnapshot validates and stores a new row. If its time is less than tolerance before that of the newest one, it is
// moved right behind that, so that snapshots with the same time keep their order.
func (tx *transaction) insertSnapshot(p Subject, s Snapshot, tolerance time.Duration) error {
	s.Parent = p.ID
	s.Project = p.Project
	s.Pool = p.Pool
	s.CreatedAt = s.CreatedAt.UTC()
	s.ExpiresAt = tx.storedExpiry(s.ExpiresAt)
	if err := checkKey("snapshot ID", s.ID); err != nil {
		return err
	}
	if _, ok := snapshotTable.get(tx.Txn, primary, s.ID); ok {
		return api.Errorf(api.Conflict, "There is a snapshot with the ID %s", s.ID)
	}
	if err := tx.checkSnapshotName(p, s.Name); err != nil {
		return err
	}
	if err := checkTimes(s.CreatedAt, s.ExpiresAt); err != nil {
		return err
	}
	if err := tx.checkSnapshotBounds(p, 1, s.rowBytes()); err != nil {
		return err
	}
	newest, err := tx.Txn.Last(snapshotTable.name, "age_prefix", p.ID+separator)
	must(err)
	if last, ok := newest.(*Snapshot); ok && !s.CreatedAt.After(last.CreatedAt) && last.CreatedAt.Sub(s.CreatedAt) < tolerance {
		s.CreatedAt = last.CreatedAt.Add(time.Nanosecond)
	}
	snapshotTable.put(tx, &s)
	return nil
}

func (tx *readTx) checkSnapshotName(p Subject, name string) error {
	if err := api.ValidateSnapshotName(name); err != nil {
		return err
	}
	if _, taken := snapshotNamed(tx.Txn, p.ID, name); !taken {
		return nil
	}
	err := api.Errorf(api.Conflict, "Name '%s/%s' already in use", p.Name, name)
	if p.Volume != nil {
		err = api.Errorf(api.Conflict, "Snapshot %q already in use", name)
	}
	return err.WithHint("choose another name, or rename that snapshot first")
}

// checkTimes rejects a time that JSON cannot encode in every zone.
func checkTimes(times ...time.Time) error {
	for _, t := range times {
		if year := t.UTC().Year(); year < 1 || year > maxYear {
			return api.Errorf(api.BadRequest, "The year %d is out of range", year).
				WithHint("use a date up to the year %d, or none", maxYear)
		}
	}
	return nil
}

// SnapshotSettle is the body of "snapshot.settle": the parent's member has written a snapshot's data or, with
// Gone, has none of it. The command is idempotent.
type SnapshotSettle struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation,omitempty"`
	// Gone drops the row. It is rejected with Conflict for a complete snapshot.
	Gone bool `json:"gone,omitempty"`
	// By is the requestor of the creation, for its event.
	By *api.EventRequestor `json:"by,omitempty"`
}

func applySnapshotSettle(tx *transaction, b *SnapshotSettle) (any, error) {
	s, ok := snapshotTable.get(tx.Txn, primary, b.ID)
	switch {
	case !ok && b.Gone:
		return nil, nil
	case !ok:
		return nil, errSnapshotNotFound()
	}
	p, err := tx.ownedParent(s.Parent, b.Generation)
	switch {
	case err != nil:
		return nil, err
	case b.Gone && s.Phase == SnapshotCreated:
		return nil, api.Errorf(api.Conflict, "Snapshot %q is not being deleted", s.Name)
	case b.Gone && s.Phase == SnapshotCreating:
		snapshotTable.drop(tx, s)
		return nil, tx.deleteParts(s)
	case b.Gone:
		snapshotTable.drop(tx, s)
	case s.Phase == SnapshotDeleting:
		return nil, api.Errorf(api.Conflict, "Snapshot %q is being deleted", s.Name)
	case s.Phase == SnapshotCreating:
		tx.completeParts(s, b.By)
		tx.completeSnapshot(p, s, b.By)
	}
	return nil, nil
}

func (tx *transaction) completeSnapshot(p Subject, s *Snapshot, by *api.EventRequestor) {
	next := *s
	next.Phase = SnapshotCreated
	snapshotTable.put(tx, &next)
	tx.recordRun(s)
	tx.emitSnapshot(p, s, "created", nil, by)
}

// SnapshotDelete is the body of "snapshot.delete". It frees the name; "snapshot.settle" drops the row. The command
// is idempotent.
type SnapshotDelete struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation,omitempty"`
	// Expired makes the command fail with PreconditionFail unless the snapshot has expired by the leader's clock, too.
	Expired bool `json:"expired,omitempty"`
}

func applySnapshotDelete(tx *transaction, b *SnapshotDelete) (any, error) {
	s, ok := snapshotTable.get(tx.Txn, primary, b.ID)
	if !ok {
		return nil, errSnapshotNotFound()
	}
	p, err := tx.ownedParent(s.Parent, b.Generation)
	switch err = cmp.Or(err, checkNotMoving(tx.Txn, s.Parent)); {
	case err != nil:
		return nil, err
	case b.Expired && (s.ExpiresAt.IsZero() || s.ExpiresAt.After(tx.now)):
		return nil, refuse(api.PreconditionFail)
	}
	tx.beginSnapshotDeletion(p, s)
	if b.Expired { // a part whose expiry was extended stays
		return nil, nil
	}
	return nil, tx.deleteParts(s)
}

func (tx *transaction) beginSnapshotDeletion(p Subject, s *Snapshot) {
	if s.Phase == SnapshotCreated {
		tx.emitSnapshot(p, s, "deleted", nil, nil)
	}
	next := *s
	next.Phase = SnapshotDeleting
	snapshotTable.put(tx, &next)
}

// SnapshotRename is the body of "snapshot.rename". It touches no data, so any member may propose it.
type SnapshotRename struct {
	ID   string `json:"id"`
	Name string `json:"name"`
}

func applySnapshotRename(tx *transaction, b *SnapshotRename) (any, error) {
	p, s, err := tx.editableSnapshot(b.ID)
	if err != nil {
		return nil, err
	}
	if err := tx.checkSnapshotName(p, b.Name); err != nil {
		return nil, err
	}
	former := s.Name
	s.Name = b.Name
	snapshotTable.put(tx, s)
	tx.emitSnapshot(p, s, "renamed", map[string]any{"old_name": former}, nil)
	return nil, nil
}

// SnapshotUpdate is the body of "snapshot.update". It touches no data, so any member may propose it.
type SnapshotUpdate struct {
	ID string `json:"id"`
	// Expect is Snapshot.Hash as the proposer saw it. The command is rejected with PreconditionFail if that has changed.
	Expect      string    `json:"expect"`
	Description string    `json:"description,omitempty"`
	ExpiresAt   time.Time `json:"expires_at,omitzero"`
}

// storedExpiry returns an expiry as a row has it. From command version 4 on it keeps its UTC offset, so that a client reads
// back the text that it has written.
func (tx *readTx) storedExpiry(t time.Time) time.Time {
	if _, offset := t.Zone(); tx.has(featureExpiryOffsets) && offset != 0 && !t.IsZero() {
		return t.In(time.FixedZone("", offset)) // decoding may have chosen this host's time zone
	}
	return t.UTC()
}

// Hash is a SHA-256 of what "snapshot.update" writes, in hex.
func (s *Snapshot) Hash() string { return hashOf(s.Description, s.ExpiresAt) }

func applySnapshotUpdate(tx *transaction, b *SnapshotUpdate) (any, error) {
	p, s, err := tx.editableSnapshot(b.ID)
	if err != nil {
		return nil, err
	}
	if b.Expect != s.Hash() {
		return nil, refuse(api.PreconditionFail)
	}
	if err := checkTimes(b.ExpiresAt); err != nil {
		return nil, err
	}
	if growth := len(b.Description) - len(s.Description); growth > 0 {
		if err := cmp.Or(checkGlobal(b.Description, nil), tx.checkSnapshotBounds(p, 0, growth)); err != nil {
			return nil, err
		}
	}
	s.Description = b.Description
	s.ExpiryUnconfirmed = s.ExpiryUnconfirmed && s.ExpiresAt.Equal(b.ExpiresAt)
	s.ExpiresAt = tx.storedExpiry(b.ExpiresAt)
	snapshotTable.put(tx, s)
	tx.expirePartsWith(s)
	tx.emitSnapshot(p, s, "updated", nil, nil)
	return nil, nil
}

// editableSnapshot returns a shallow copy of a complete snapshot of a complete parent.
func (tx *readTx) editableSnapshot(id string) (Subject, *Snapshot, error) {
	s, ok := snapshotTable.get(tx.Txn, primary, id)
	if !ok || s.Phase != SnapshotCreated {
		return Subject{}, nil, errSnapshotNotFound()
	}
	p, _ := subjectByID(tx.Txn, s.Parent)
	if !p.Ready {
		return p, nil, errParentNotReady(p)
	}
	next := *s
	return p, &next, nil
}

// ownedParent returns a parent, in any phase, for a command of the member that has its data.
func (tx *readTx) ownedParent(id string, generation uint64) (Subject, error) {
	p, ok := subjectByID(tx.Txn, id)
	switch {
	case !ok:
		return p, api.Errorf(api.NotFound, "The instance or volume no longer exists")
	case p.Instance != nil:
		return p, tx.checkInstanceOwner(p.Instance, generation)
	case tx.cmd.Origin != "" && tx.cmd.Origin != p.MemberID:
		return p, api.Errorf(api.NotOwner, "Volume %q belongs to another cluster member", p.Name)
	}
	return p, nil
}

func errSnapshotNotFound() error { return api.Errorf(api.NotFound, "Snapshot not found") }

func errParentNotReady(p Subject) error {
	if p.IsMarked() {
		return p.ErrNoData()
	}
	return api.Errorf(api.Conflict, "The %s is being created or deleted", p).
		WithHint("see incus operation list; try again when that has ended")
}

// projectOfSubject returns the project of an instance or a volume; "" if there is none with that ID.
func (tx *readTx) projectOfSubject(id string) string {
	return cmp.Or(tx.projectOfInstance(id), tx.projectOfEntity(id))
}

// projectOfSnapshot returns the project of a snapshot; "" if there is no such snapshot.
func (tx *readTx) projectOfSnapshot(id string) string {
	if s, ok := snapshotTable.get(tx.Txn, primary, id); ok {
		return s.Project
	}
	return ""
}

// SnapshotBatches distributes complete snapshots over copies of body that each fit into a command.
func SnapshotBatches(body SnapshotAdd, snapshots []Snapshot) (batches []SnapshotAdd) {
	const rowOverhead, escaped = 1024, 6 // bytes of JSON for the fixed fields, and at most for one byte of text
	room := 0
	for _, s := range snapshots {
		size := rowOverhead + escaped*s.rowBytes()
		room -= size
		if room < 0 {
			batches = append(batches, body)
			room = MaxCommand/2 - size
		}
		s.Phase = SnapshotCreated
		last := &batches[len(batches)-1]
		last.Snapshots = append(last.Snapshots, s)
	}
	return batches
}

// renameForSnapshots renames a profile in the snapshots of instances, so that they can still be restored.
func (tx *transaction) renameForSnapshots(p *Profile, name string) {
	for _, s := range snapshotTable.list(tx.Txn, primary) {
		if s.Instance == nil || !slices.Contains(s.Instance.Profiles, p.Name) || ownerOf(tx.Txn, s.Project, ProjectFeatureProfiles) != p.Project {
			continue
		}
		next, settings := *s, *s.Instance
		settings.Profiles = slices.Clone(settings.Profiles)
		settings.Profiles[slices.Index(settings.Profiles, p.Name)] = name
		next.Instance = &settings
		snapshotTable.put(tx, &next)
	}
}
