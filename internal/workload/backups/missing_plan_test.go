package backups

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
	"incusd/internal/workload/placement"
)

func atHour(n int) time.Time { return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC) }

// parseSubject parses ID:NAME or ID:POOL/NAME.
func parseSubject(text string) api.BackupSubject {
	id, name, _ := strings.Cut(text, ":")
	if pool, volume, ok := strings.Cut(name, "/"); ok {
		return api.BackupSubject{SubjectID: id, Pool: pool, Name: volume}
	}
	return api.BackupSubject{SubjectID: id, Name: name}
}

// takenAt returns a backup of 10 bytes whose ID is its hour. The cluster state of a rebuild is from hour 10.
func takenAt(hour int, of string, volumes ...string) knownBackup {
	b := knownBackup{isAfterState: hour > 10, hasProject: true}
	b.ID, b.Repository, b.Project, b.CreatedAt, b.Size = fmt.Sprint(hour), "offsite", "default", atHour(hour), 10
	b.BackupSubject, b.Volumes = parseSubject(of), collect.Map(volumes, parseSubject)
	return b
}

func (b knownBackup) with(change func(*knownBackup)) knownBackup {
	change(&b)
	return b
}

// known returns a subject that is, or was, on a member. Only m1 has rows.
func known(cause, of, member string, volumes ...string) *subject {
	x := &subject{repository: "offsite", pool: "p", volumes: volumes}
	x.Project, x.BackupSubject, x.Cause, x.Location = "default", parseSubject(of), cause, member
	if x.HasRecord() && member == "m1" {
		x.member = member
	}
	if !x.isVolume() {
		x.instance = &state.Instance{Project: "default", Name: x.Name}
	}
	return x
}

func (x *subject) restoredFrom(ids ...string) *subject {
	x.origins = ids
	return x
}

func (x *subject) recordedAt(hour int) *subject {
	x.lastBackup = atHour(hour)
	return x
}

// in sets the subject's backups.repository.
func (x *subject) in(repository string) *subject {
	x.repository = repository
	return x
}

// at sets the hour of the restore of the subject's first origin.
func (x *subject) at(hour int) *subject {
	x.restoredAt = map[string]time.Time{x.origins[0]: atHour(hour)}
	return x
}

// placeOn returns the placement on the members m1 to m3, each of which has room for 25 bytes.
func placeOn() placeFunc {
	var all []placement.Candidate
	for _, name := range []string{"m1", "m2", "m3"} {
		room := placement.Capacity{Pools: map[string]placement.Space{"p": {Total: 25, Free: 25}}}
		all = append(all, placement.Candidate{Member: &state.Member{ID: name, Name: name}, Capacity: room})
	}
	return func(a placement.Arrival) (string, error) {
		name := a.Member
		if name == "" {
			name = placement.Choose(placement.Request{Disk: a.Disk, Former: a.Former, Avoid: a.Avoid, Prefer: "m1"}, all).Member.Name
		}
		c := &all[name[1]-'1']
		c.Instances += len(a.Instances)
		c.Capacity.Pools["p"] = placement.Space{Total: 25, Free: c.Capacity.Pools["p"].Free - a.Disk["p"]}
		return name, nil
	}
}

func departure(hour int, action, object string) map[string][]*api.AuditEntry {
	return map[string][]*api.AuditEntry{object: {{Time: atHour(hour), Action: action, Object: object, Project: "default"}}}
}

func TestPlanOfMissingSubjects(t *testing.T) {
	const noData, lost = api.MissingNoData, api.MissingLost
	oldRemoval := []*state.Removed{{Name: "m2", At: atHour(8)}}
	for _, test := range []struct {
		name string
		inv  inventory
		// want has a step as ID@BACKUP>MEMBER, with the volumes that it skips (-) and needs (+), or a problem as ID!TEXT. The member
		// may be left out.
		want    []string
		foreign int
	}{
		{name: "records come from the latest backup that contains them, volumes first", inv: inventory{
			subjects: []*subject{
				known(noData, "db:db", "m1", "data"), known(noData, "data:p/data", "m1"), known("", "whole:whole", "m1"),
				known(noData, "unsaved:unsaved", "m1"),
			},
			backups: []knownBackup{
				takenAt(1, "deleted:deleted"), takenAt(3, "db:former", "data:p/data"), takenAt(4, "data:p/data"), takenAt(11, "whole:whole"),
				takenAt(12, "late:late", "its:p/its"), takenAt(13, "late:late", "its:p/its"),
				takenAt(15, "other:other").with(func(b *knownBackup) { b.Foreign = true }),
			},
		}, want: []string{"data@4>m1", "its@13", "db@3>m1 -data", "late@13 +its", "unsaved!no data and no backup"}, foreign: 1},
		{name: "lost, but not deleted, restored or dismissed", inv: inventory{
			subjects: []*subject{known(lost, "wiki:wiki", "m2"), known(lost, "cache:p/cache", "m2"), known("", "b2:b", "m1").restoredFrom("b1")},
			settled:  map[string]bool{"c": true},
			backups:  []knownBackup{takenAt(1, "a:a"), takenAt(2, "wiki:wiki"), takenAt(11, "b1:b"), takenAt(12, "c:c")},
		}, want: []string{"wiki@2>m2", "cache!lost with the member m2, and has no backup"}},
		{name: "a recorded backup that the caller does not see", inv: inventory{
			subjects: []*subject{known(lost, "wiki:wiki", "m2").recordedAt(2)},
		}, want: []string{"wiki!has no backup here; the one of 2026-01-01T02:00:00Z may be"}},
		{name: "lost again before its first backup", inv: inventory{
			subjects: []*subject{known(lost, "w2:wiki", "m3", "d2").restoredFrom("w1"), known(lost, "d2:p/data", "m3").restoredFrom("d1")},
			settled:  map[string]bool{"w1": true, "d1": true},
			backups:  []knownBackup{takenAt(1, "w1:wiki", "d1:p/data")},
		}, want: []string{"d2@1>m3", "w2@1>m3 +d2"}},
		{name: "its own backup precedes a later one of its origin", inv: inventory{
			subjects: []*subject{known(lost, "s:web", "m2").restoredFrom("o")},
			backups:  []knownBackup{takenAt(1, "o:web"), takenAt(3, "s:web"), takenAt(4, "o:web")},
		}, want: []string{"s@3>m2"}},
		{name: "its own backup precedes a later one of the old cluster in another repository", inv: inventory{
			subjects: []*subject{known(lost, "w:web", "m2")},
			backups: []knownBackup{
				takenAt(1, "w:web"), takenAt(2, "w:web").with(func(b *knownBackup) { b.Repository, b.Predecessor = "onsite", true }),
			},
		}, want: []string{"w@1>m2"}},
		{name: "an origin that lives on counts only until the restore", inv: inventory{
			subjects: []*subject{known(lost, "s:web", "m2").restoredFrom("o").at(2)},
			backups:  []knownBackup{takenAt(1, "o:web").with(func(b *knownBackup) { b.DefaultFor = []string{} }), takenAt(4, "o:web")},
		}, want: []string{"s@1>m2"}},
		{name: "a volume that was deleted or detached before the loss", inv: inventory{
			subjects: []*subject{known(lost, "wiki:wiki", "m2"), known("", "kept:p/kept", "m1")},
			backups:  []knownBackup{takenAt(1, "wiki:wiki", "deleted:p/deleted", "kept:p/kept")},
		}, want: []string{"wiki@1>m2 -deleted -kept"}},
		{name: "a namesake stops an instance, but no volume", inv: inventory{
			subjects: []*subject{
				known(lost, "w1:web", "m2"), known("", "w2:web", "m1"), known(lost, "d1:p/data", "m2"), known("", "d2:p/data", "m1"),
			},
			backups: []knownBackup{takenAt(1, "w1:web"), takenAt(2, "d1:p/data")},
		}, want: []string{"d1@2>m2", "w1!another instance has its name"}},
		{name: "a tie goes to a member where the volume keeps its name", inv: inventory{
			subjects: []*subject{known(lost, "d1:p/data", "gone"), known("", "d2:p/data", "m1")},
			backups:  []knownBackup{takenAt(1, "d1:p/data")},
		}, want: []string{"d1@1>m3"}},
		{name: "two new volumes of one name are both restored", inv: inventory{
			backups: []knownBackup{takenAt(11, "shop:shop", "d1:p/data"), takenAt(12, "wiki:wiki", "d2:p/data")},
		}, want: []string{"d1@11>m1", "d2@12", "shop@11>m1 +d1", "wiki@12 +d2"}},
		{name: "a record and a new volume of another instance are both restored", inv: inventory{
			subjects: []*subject{known(noData, "shop:shop", "m1", "d1"), known(noData, "d1:p/data", "m1")},
			backups:  []knownBackup{takenAt(1, "shop:shop", "d1:p/data"), takenAt(12, "wiki:wiki", "d2:p/data")},
		}, want: []string{"d1@1>m1", "d2@12", "shop@1>m1 -d1", "wiki@12 +d2"}},
		{name: "a record whose name was reused is not filled with old data", inv: inventory{
			subjects: []*subject{known(noData, "w1:web", "m1", "d1"), known(noData, "d1:p/data", "m1")},
			backups:  []knownBackup{takenAt(1, "w1:web", "d1:p/data"), takenAt(11, "w2:web", "d2:p/data")},
		}, want: []string{"d1!another one took its name", "d2!that newer one", "w1!another one took its name", "w2!that newer one"}},
		{name: "the former member while it has room, and then the emptiest", inv: inventory{
			subjects: []*subject{
				known(noData, "x:x", "gone"), known(noData, "a:a", "m2"), known(noData, "b:b", "m2"), known(noData, "c:c", "m2"),
				known(noData, "own:own", "m1"),
			},
			backups: []knownBackup{
				takenAt(1, "a:a"), takenAt(2, "b:b"), takenAt(3, "c:c"), takenAt(4, "x:x"),
				takenAt(5, "own:own").with(func(b *knownBackup) { b.Size = 20 }),
			},
		}, want: []string{"x@4>m3", "a@1>m2", "b@2>m2", "c@3>m3", "own@5>m1"}},
		{name: "instances that share a volume go where that is", inv: inventory{
			subjects: []*subject{known(lost, "a:a", "m2", "d1"), known(lost, "b:b", "m2", "d1"), known("", "d2:p/data", "m1").restoredFrom("d1")},
			backups:  []knownBackup{takenAt(1, "a:a", "d1:p/data"), takenAt(2, "b:b", "d1:p/data")},
		}, want: []string{"a@1>m1", "b@2>m1"}},
		{name: "backups with a defect", inv: inventory{
			subjects: []*subject{known(lost, "a:a", "m2"), known(lost, "b:b", "m2")},
			backups: []knownBackup{
				takenAt(1, "a:a"), takenAt(2, "a:a").with(func(b *knownBackup) { b.Defect = "truncated" }),
				takenAt(3, "b:b").with(func(b *knownBackup) { b.Defect = "truncated" }),
			},
		}, want: []string{"a@1>m2", "b!the latest one is truncated"}},
		{name: "an unreadable repository may have a later backup", inv: inventory{
			subjects: []*subject{known(lost, "a:a", "m2")}, unreadable: map[string]string{"offsite": "unreachable"},
			backups: []knownBackup{takenAt(1, "a:a")},
		}, want: []string{"a!cannot be read"}},
		{name: "a volume waits for the repository of its instance, or else for all", inv: inventory{
			subjects: []*subject{
				known(lost, "a:a", "m2", "v").in("down"), known(lost, "v:p/v", "m2").in(""), known(lost, "detached:p/detached", "m2").in(""),
				known(lost, "b:b", "m2", "w"), known(lost, "w:p/w", "m2").in(""),
			},
			unreadable: map[string]string{"down": "unreachable"},
			backups:    []knownBackup{takenAt(1, "a:a", "v:p/v", "detached:p/detached"), takenAt(2, "b:b", "w:p/w")},
		}, want: []string{"w@2>m2", "b@2>m2 +w", "v!cannot be read", "detached!cannot be read", "a!cannot be read"}},
		{name: "a project that is newer than the state", inv: inventory{
			backups: []knownBackup{takenAt(11, "a:a").with(func(b *knownBackup) { b.Project = "new" })},
		}, want: []string{"a!its project is newer"}},
		{name: "a project that only has the name, and one that was deleted", inv: inventory{
			settled: map[string]bool{"deleted": true},
			backups: []knownBackup{
				takenAt(11, "a:a").with(func(b *knownBackup) { b.hasProject, b.hasOtherProject = false, true }),
				takenAt(12, "b:b").with(func(b *knownBackup) { b.hasProject, b.projectTag = false, "deleted" }),
			},
		}, want: []string{"a!another project that had that name"}},
		{name: "an old removal is judged by the audit log", inv: inventory{
			subjects: []*subject{known("", "d1:p/data", "m1")},
			history:  history{removals: oldRemoval, isComplete: true, departures: departure(5, "delete", "instances/old")},
			backups:  []knownBackup{takenAt(1, "old:old"), takenAt(2, "wiki:wiki", "d2:p/data"), takenAt(9, "later:later")},
		}, want: []string{"d2@2>m2", "wiki@2>m2 +d2"}},
		{name: "an old removal after a renaming", inv: inventory{
			history: history{removals: oldRemoval, isComplete: true, departures: departure(5, "rename", "instances/a")},
			backups: []knownBackup{takenAt(1, "a:a")},
		}, want: []string{"a!either deleted, or lost"}},
		{name: "an old removal before the audit log begins", inv: inventory{
			history: history{removals: oldRemoval, isComplete: true, completeSince: atHour(2)},
			backups: []knownBackup{takenAt(1, "a:a"), takenAt(3, "b:b")},
		}, want: []string{"b@3>m2", "a!either deleted, or lost"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			inv := &test.inv
			inv.members, inv.defaultPools = []string{"m1", "m2", "m3"}, map[string]string{"default": "p"}
			inv.volumeProject, inv.covers = func(project string) string { return project }, func(string, bool) bool { return true }
			for n := range inv.backups { // the plan takes the latest of the defaults
				if b := &inv.backups[n]; b.Defect == "" && b.DefaultFor == nil {
					b.DefaultFor = append(collect.Map(b.Volumes, func(v api.BackupSubject) string { return v.SubjectID }), b.SubjectID)
				}
			}
			plan := planMissing(inv, placeOn())
			got := collect.Map(plan.Items, describeItem)
			if !slices.EqualFunc(plan.Items, test.want, matchesItem) || plan.Foreign != test.foreign {
				t.Errorf("got %q and %d foreign, want %q and %d", got, plan.Foreign, test.want, test.foreign)
			}
		})
	}
}

func describeItem(item api.MissingItem) string {
	if item.Restore == nil {
		return item.SubjectID + "!" + item.Problem
	}
	text := item.SubjectID + "@" + item.Restore.Backup.ID + ">" + item.Restore.Target
	for _, id := range item.Restore.Post.SkipVolumes {
		text += " -" + id
	}
	for _, id := range item.Restore.Needs {
		text += " +" + id
	}
	return text
}

func matchesItem(item api.MissingItem, want string) bool {
	if item.NoBackup != strings.Contains(want, "no backup") {
		return false
	}
	if id, problem, ok := strings.Cut(want, "!"); ok {
		return item.SubjectID == id && item.Restore == nil && strings.Contains(item.Problem, problem) && item.Hint != ""
	}
	got := describeItem(item)
	return item.Restore != nil && (got == want || strings.Replace(got, ">"+item.Restore.Target, "", 1) == want)
}
