package backups

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/backupchoice"
	"incusd/internal/state"
)

// An inventory is everything that planMissing decides on.
type inventory struct {
	// subjects has the instances and volumes of all projects that have a row or a recorded loss.
	subjects []*subject
	// settled has the IDs of the subjects that were restored, recovered, dismissed or in the restored state, and the tags of
	// the projects that were deleted after that restore.
	settled map[string]bool
	// backups has those of instances and volumes, the oldest first.
	backups []knownBackup
	// unreadable has the error of each repository that could not be listed.
	unreadable map[string]string
	history    history
	// members has the names of the current members.
	members []string
	// defaultPools has the root pool of each project's default profile.
	defaultPools map[string]string
	// volumeProject returns the project that has the volumes of a project's instances.
	volumeProject func(project string) string
	// covers reports whether the plan is about the instances, or the volumes, of a project.
	covers func(project string, isVolume bool) bool
}

type knownBackup struct {
	api.OffsiteBackup
	// isAfterState says that it is later than the state from which the cluster was restored.
	isAfterState bool
	// hasProject says that its project exists, and is not merely one of that name.
	hasProject bool
	// hasOtherProject says that the project of that name is known to be another one. A project without a tag may be either: it gets
	// its tag with its first backup, which may be later than the state.
	hasOtherProject bool
	projectTag      string
}

// A subject is an instance or a custom volume that the cluster has, or should have. Its Cause is empty if it is not missing.
type subject struct {
	api.MissingItem
	// origins and restoredAt are those of its state.Lineage.
	origins    []string
	restoredAt map[string]time.Time
	// member is the ID of the current member that has its row; "" if there is none.
	member string
	// repository is the value of backups.repository, and pool that of the volume or the root disk.
	repository, pool string
	// instance has the settings for placement, and volumes the IDs of the attached volumes. Both are nil for a volume, and for an
	// instance that is known only from its backups.
	instance *state.Instance
	volumes  []string
	// needs describes a profile or a storage pool that was deleted after the subject's loss, and without which it cannot be restored.
	needs string
	// lastBackup is the time of the latest backup that the cluster has recorded.
	lastBackup time.Time
	// versions has its backups, the oldest first.
	versions []version
}

// A version is a subject as one backup has it.
type version struct {
	backup  *knownBackup
	subject api.BackupSubject
}

func (v version) Backup() *api.OffsiteBackup { return &v.backup.OffsiteBackup }

func (v version) SubjectID() string { return v.subject.SubjectID }

func (x *subject) isVolume() bool { return x.Pool != "" }

func (x *subject) String() string { return describeSubject(x.Project, x.BackupSubject) }

// refuse sets the problem, unless the subject has one. The predicate follows the subject's description.
func (x *subject) refuse(hint, predicate string, args ...any) {
	if x.Problem == "" {
		x.Problem, x.Hint, x.Restore = "The "+x.String()+" "+fmt.Sprintf(predicate, args...), hint, nil
	}
}

// defaultVersion returns the version to restore; the zero value if the subject has none. It also shows when the subject last existed,
// because a defect can make the time of a later backup meaningless.
func (x *subject) defaultVersion() version {
	if len(x.versions) == 0 {
		return version{}
	}
	return backupchoice.Default(x.versions, append([]string{x.SubjectID}, x.origins...))
}

// wasRestoredBefore reports whether a backup of one of the subject's origins is later than the restore of that origin.
func (x *subject) wasRestoredBefore(b *knownBackup, origin string) bool {
	restoredAt, ok := x.restoredAt[origin]
	return ok && b.CreatedAt.After(restoredAt)
}

// A fullName is unique among instances. Several members may have volumes with one.
type fullName struct{ project, pool, name string }

func (x *subject) fullName() fullName { return fullName{x.Project, x.Pool, x.Name} }

// A missingPlanner has the state of planMissing.
type missingPlanner struct {
	*inventory
	// byID finds a subject by its ID, and by those of its origins. Each project may have one for an ID.
	byID   map[string][]*subject
	byName map[fullName][]*subject
	// users has the instances that mount each volume: now, at their loss, or else in their latest backup.
	users map[*subject][]*subject
}

// planMissing decides which subjects are missing, from which backups they are restored, in which order, and on which members. It has
// no effect but on inv and through place.
func planMissing(inv *inventory, place placeFunc) *api.MissingPlan {
	p := &missingPlanner{
		inventory: inv, byID: map[string][]*subject{}, byName: map[fullName][]*subject{}, users: map[*subject][]*subject{},
	}
	p.indexSubjects()
	unknown, foreign := p.assignBackups()
	p.judgeUnknown(unknown)
	missing := collect.Filter(p.subjects, func(x *subject) bool { return x.Cause != "" && p.covers(x.Project, x.isVolume()) })
	for _, x := range missing {
		p.checkName(x)
	}
	// An instance starts as soon as it has data, so the volumes come first. Records keep their names, so they precede the others.
	slices.SortStableFunc(missing, func(a, b *subject) int { return cmp.Compare(a.phase(), b.phase()) })
	for _, x := range missing {
		x.NoBackup = len(x.versions) == 0
		p.chooseBackup(x)
	}
	p.placeGroups(missing, place)
	slices.SortStableFunc(missing, func(a, b *subject) int { return cmp.Compare(min(len(a.Problem), 1), min(len(b.Problem), 1)) })
	items := collect.Map(missing, func(x *subject) api.MissingItem { return x.MissingItem })
	return &api.MissingPlan{Items: append([]api.MissingItem{}, items...), Unreadable: inv.unreadable, Foreign: foreign}
}

func (x *subject) phase() int {
	switch {
	case x.HasRecord() && x.isVolume():
		return 0
	case x.isVolume():
		return 1
	case x.HasRecord():
		return 2
	}
	return 3
}

func (p *missingPlanner) indexSubjects() {
	put := func(id string, x *subject) {
		others := slices.DeleteFunc(p.byID[id], func(other *subject) bool { return other.Project == x.Project })
		p.byID[id] = append(others, x)
	}
	for _, x := range p.subjects {
		for _, id := range x.origins {
			put(id, x)
		}
	}
	for _, x := range p.subjects { // an origin that exists again keeps its backups
		put(x.SubjectID, x)
		p.byName[x.fullName()] = append(p.byName[x.fullName()], x)
	}
}

// assignBackups gives each subject its versions. It returns the subjects that are known only from their backups, and the number of
// other clusters' subjects that have not been restored here.
func (p *missingPlanner) assignBackups() (unknown []*subject, foreign int) {
	foreignIDs := map[string]bool{}
	for n := range p.backups {
		b := &p.backups[n]
		for _, s := range append([]api.BackupSubject{b.BackupSubject}, b.Volumes...) {
			_, isKnown := p.byID[s.SubjectID]
			switch {
			case !isKnown && p.settled[s.SubjectID]:
				continue
			case !isKnown && b.Foreign:
				foreignIDs[s.SubjectID] = true
				continue
			case !isKnown:
				x := new(subject)
				p.byID[s.SubjectID] = []*subject{x}
				unknown = append(unknown, x)
			}
			for _, x := range p.byID[s.SubjectID] {
				if !x.wasRestoredBefore(b, s.SubjectID) {
					x.versions = append(x.versions, version{b, s})
				}
			}
		}
	}
	return unknown, len(foreignIDs)
}

// judgeUnknown decides which subjects without a row or a recorded loss are missing. Most have been deleted.
func (p *missingPlanner) judgeUnknown(unknown []*subject) {
	namesakes := map[fullName]int{}
	for _, x := range unknown {
		last := x.defaultVersion()
		x.BackupSubject, x.Project, x.pool = last.subject, last.backup.Project, p.defaultPools[last.backup.Project]
		if x.isVolume() {
			x.Project, x.pool = p.volumeProject(x.Project), x.Pool
			namesakes[x.fullName()]++
		}
	}
	for _, x := range unknown {
		if last := x.defaultVersion().backup; last.isAfterState && !p.settled[last.projectTag] {
			x.Cause = api.MissingNewer
		} else if last.hasProject {
			hasNamesake := len(p.byName[x.fullName()]) > 0 || namesakes[x.fullName()] > 1
			x.Cause, x.Location = p.history.judge(x.Project, x.BackupSubject, last.CreatedAt, hasNamesake)
		}
	}
	for _, x := range unknown {
		if x.Cause != "" {
			p.subjects = append(p.subjects, x)
			p.byName[x.fullName()] = append(p.byName[x.fullName()], x)
		}
	}
	for _, x := range p.subjects {
		for _, v := range p.mounted(x) {
			p.users[v] = append(p.users[v], x)
			if x.Cause == api.MissingLost && v.Cause == api.MissingUncertain && v.defaultVersion().backup == x.defaultVersion().backup {
				v.Cause = api.MissingLost // it has shared the fate of its instance
			}
		}
	}
}

// volumeFor returns the volume that an ID means for an instance, preferably in its project; nil if there is none.
func (p *missingPlanner) volumeFor(x *subject, id string) (found *subject) {
	for _, found = range p.byID[id] {
		if found.Project == p.volumeProject(x.Project) {
			break
		}
	}
	return found
}

// mounted returns the volumes of an instance that exist or are missing.
func (p *missingPlanner) mounted(x *subject) (volumes []*subject) {
	ids := x.volumes
	if x.instance == nil && !x.isVolume() {
		ids = collect.Map(x.defaultVersion().backup.Volumes, func(v api.BackupSubject) string { return v.SubjectID })
	}
	for _, id := range ids {
		if v := p.volumeFor(x, id); v != nil && (v.Cause != "" || v.member != "") {
			volumes = collect.Union(volumes, v)
		}
	}
	return volumes
}

// checkName refuses a subject without a row whose name another one has taken, if the user has to choose between the two.
func (p *missingPlanner) checkName(x *subject) {
	if x.HasRecord() || x.Cause == api.MissingUncertain || len(x.versions) == 0 {
		return
	}
	v := x.defaultVersion()
	for _, other := range p.byName[x.fullName()] {
		switch {
		case other == x, other.Cause == api.MissingUncertain:
		case x.Cause == api.MissingNewer && other.Cause == api.MissingNoData && !p.haveOtherUsers(x, other):
			refuseRecreated(other, x)
		case x.isVolume(): // the restore gives it another name if its member has that one
		case other.HasRecord() || len(other.versions) > 0 && other.defaultVersion().backup.CreatedAt.After(v.backup.CreatedAt):
			x.refuse(fmt.Sprintf(`rename that one and repeat the command; or run "incus backup restore %s %.8s --as NAME", and then %s`,
				argumentOf(x.Project, v.subject), v.backup.ID, dismissHint(x)), "is not restored, because another instance has its name")
		}
	}
}

// haveOtherUsers reports whether two volumes of one name belong to differently named instances. They were then on two members, and
// neither has replaced the other.
func (p *missingPlanner) haveOtherUsers(a, b *subject) bool {
	usesB := func(user *subject) bool {
		return slices.ContainsFunc(p.users[b], func(other *subject) bool { return other.fullName() == user.fullName() })
	}
	return len(p.users[a]) > 0 && len(p.users[b]) > 0 && !slices.ContainsFunc(p.users[a], usesB)
}

// refuseRecreated refuses a record without data, and the subject that took its name after the backup of the cluster state.
func refuseRecreated(record, newer *subject) {
	name, id := argumentOf(record.Project, record.BackupSubject), newer.defaultVersion().backup.ID
	hint := fmt.Sprintf(`to get the newer instance, run "incus delete %s", which deletes no backup, and repeat this command; `+
		`for the earlier one, run "incus backup restore %[1]s"`, name)
	if record.isVolume() {
		hint = fmt.Sprintf(`to get the newer data, run "incus backup restore %s %.8s --overwrite"; `+
			`for the earlier ones, run "incus backup restore %[1]s"`, name, id)
	}
	record.refuse(hint, "is not restored: after the backup of the cluster state, another one took its name")
	newer.refuse(hint, "in the backup %.8s is that newer one, and is not restored either", id)
}

func dismissHint(x *subject) string {
	return fmt.Sprintf(`"incus backup dismiss %s"`, argumentOf(x.Project, x.BackupSubject))
}

// chooseBackup sets the restore of a missing subject, or its problem. The volumes of an instance must have been decided.
func (p *missingPlanner) chooseBackup(x *subject) {
	from := x.defaultVersion()
	_, hasProject := p.defaultPools[x.Project]
	unreadable := p.unreadableFor(x)
	switch {
	case x.Problem != "":
	case x.Cause == api.MissingUncertain:
		x.refuse(fmt.Sprintf(`if it was lost, run "incus backup restore %s %.8s"; otherwise %s, or dismiss all with --all`,
			argumentOf(x.Project, x.BackupSubject), from.backup.ID, dismissHint(x)),
			"was either deleted, or lost when an earlier release removed the member %s", x.Location)
	case unreadable != "":
		x.refuse("to use the backups in another repository, add --repo NAME",
			"is not restored, because the repository %q, which may have its latest backup, cannot be read", unreadable)
	case len(x.versions) == 0:
		refuseUnsaved(x)
	case from.backup.Defect != "":
		x.refuse(fmt.Sprintf(`to use it anyway, run "incus backup restore %s %.8s"`,
			argumentOf(x.Project, x.BackupSubject), from.backup.ID), "has no usable backup; the latest one is %s", from.backup.Defect)
	case !hasProject:
		x.refuse(fmt.Sprintf("run incus project create %s, set up its profiles, and repeat this command", x.Project),
			"is not restored, because its project is newer than the backup of the cluster state")
	case x.Cause == api.MissingNewer && from.backup.hasOtherProject:
		x.refuse(fmt.Sprintf(`if it belongs there, run "incus backup restore %s %.8s"; otherwise %s`,
			argumentOf(x.Project, x.BackupSubject), from.backup.ID, dismissHint(x)),
			"is not restored, because its backup is of another project that had that name")
	case x.needs != "":
		x.refuse(fmt.Sprintf("create the %s again, and repeat this command", x.needs), "is not restored, because its %s was deleted", x.needs)
	default:
		p.planRestore(x, from)
	}
}

// unreadableFor returns the name of an unreadable repository that may have the latest backup of a subject; "" if there is none. The
// backups of a volume also go to the repositories of its instances. Without any such setting, a backup may be in any repository.
func (p *missingPlanner) unreadableFor(x *subject) string {
	repositories := collect.Map(append([]*subject{x}, p.users[x]...), func(s *subject) string { return s.repository })
	repositories = collect.Filter(repositories, func(name string) bool { return name != "" })
	if len(repositories) == 0 {
		repositories = slices.Sorted(maps.Keys(p.unreadable))
	}
	name, _ := collect.Find(repositories, func(name string) bool { return p.unreadable[name] != "" })
	return name
}

func refuseUnsaved(x *subject) {
	switch {
	case !x.HasRecord() && !x.lastBackup.IsZero():
		x.refuse("an administrator can look for it with incus backup list --all-projects; if it is gone, run "+dismissHint(x),
			"was lost with the member %s, and has no backup here; the one of %s may be in another repository or in a former project",
			x.Location, x.lastBackup.Format(time.RFC3339))
	case !x.HasRecord():
		x.refuse("import an export of it if you have one, and then run "+dismissHint(x), "was lost with the member %s, and has no backup",
			x.Location)
	case x.isVolume():
		x.refuse(fmt.Sprintf("import an export of it, delete it, or leave it empty with: incus storage volume create %s %s%s",
			x.Pool, x.Name, api.ProjectFlag(x.Project)), "has no data and no backup")
	default:
		x.refuse("import an export of it, or delete it", "has no data and no backup")
	}
}

func (p *missingPlanner) planRestore(x *subject, from version) {
	r := &api.MissingRestore{Backup: from.backup.OffsiteBackup, Post: api.OffsiteRestorePost{Name: x.Name}}
	x.Restore = r
	if from.subject.SubjectID != from.backup.SubjectID {
		r.Post.VolumeID = from.subject.SubjectID
	}
	if x.Pool != from.subject.Pool { // the volume has moved to another pool since
		r.Post.Pool = x.Pool
	}
	var warnings []string
	if later := x.versions[len(x.versions)-1].backup; later != from.backup && later.Defect != "" {
		warnings = append(warnings, fmt.Sprintf("the later backup %.8s of the %s is %s, and is not used", later.ID, x, later.Defect))
	} else if x.lastBackup.Sub(from.backup.CreatedAt) > time.Second {
		const format = "the cluster has recorded a later backup of the %s, from %s, which is in another repository or is missing"
		warnings = append(warnings, fmt.Sprintf(format, x, x.lastBackup.Format(time.RFC3339)))
	}
	if !x.isVolume() {
		warnings = append(warnings, p.planDisks(x, from.backup)...)
	}
	r.Warning = strings.Join(warnings, "; ")
}

// planDisks decides which volumes of its backup an instance gets, and returns warnings. Each missing volume is an item of its own,
// whose latest backup may be later than the instance's.
func (p *missingPlanner) planDisks(x *subject, b *knownBackup) (warnings []string) {
	r, unattached := x.Restore, p.mounted(x)
	for _, included := range b.Volumes {
		v := p.volumeFor(x, included.SubjectID)
		switch {
		case x.HasRecord(): // it keeps its disks, and waits for their data
			r.Post.SkipVolumes = append(r.Post.SkipVolumes, included.SubjectID)
		case !slices.Contains(unattached, v):
			r.Post.SkipVolumes = append(r.Post.SkipVolumes, included.SubjectID)
			warnings = append(warnings, fmt.Sprintf("the %s is restored without the volume %s, which was detached or deleted after its backup",
				x, included.Name))
		case v.Problem != "":
			x.refuse("restore the volume first, and repeat the command", "is not restored, because it needs the %s", v)
		case v.Restore != nil:
			r.Needs = append(r.Needs, v.SubjectID)
		}
		unattached = slices.DeleteFunc(unattached, func(other *subject) bool { return other == v })
	}
	if x.HasRecord() {
		if b.isAfterState {
			warnings = append(warnings, fmt.Sprintf(`the %s has the settings and disks of the cluster state, which is older than its backup; `+
				`to get those of the backup, run "incus backup restore %s"`, x, argumentOf(x.Project, x.BackupSubject)))
		}
		return warnings
	}
	for _, v := range unattached {
		if len(v.versions) > 0 { // the restore itself warns of a volume that is excluded from backups
			warnings = append(warnings, fmt.Sprintf("the backup of the %s does not include the %s; check that it is attached", x, v))
		}
	}
	return warnings
}
