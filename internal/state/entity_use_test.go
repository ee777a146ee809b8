package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// The indexes find the same as a walk over all rows, whatever was changed before.
//
//test:norace
func TestIndexesMatchFullScan(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	r := rand.New(rand.NewPCG(1, 2))
	one := func(from ...string) string { return from[r.IntN(len(from))] }
	project := func() string { return one("default", "a", "b", "ab") }
	name := func() string { return one("x", "y", "xy") }
	for _, pool := range []string{"x", "xy"} {
		w.must(KindEntityCreate, EntityCreate{ID: "pool-" + pool, Kind: EntityPool, Name: pool, Type: "dir", MemberID: "id1"})
	}
	users := 0
	for n := range 3000 {
		v := w.s.View()
		switch r.IntN(10) {
		case 0:
			w.do(KindProjectCreate, ProjectCreate{Project: Project{Name: project(), Config: map[string]string{
				ProjectFeatureProfiles: "true", ProjectFeatureVolumes: one("true", "false"), ProjectFeatureNetworks: one("true", "false"), restrictedGroups: one("", "default", " default,,default ")}}})
		case 1:
			w.do(KindProjectDelete, ProjectDelete{Name: project()})
		case 2, 3, 4:
			p, ok := v.Profile(project(), one("default", "p", "q"))
			if !ok {
				continue
			}
			next := *p
			next.Devices = map[string]map[string]string{
				"a": {"type": "disk", "pool": one("x", "xy"), "source": one("x", "y", "xy", "/srv/x")},
				"b": {"type": "nic", one("network", "parent"): name()},
				"c": {"type": one("nic", "none"), "parent": name()},
			}
			w.do(KindProfileUpdate, ProfileUpdate{Profile: next, Expect: p.Hash()})
		case 5:
			w.do(KindProfileCreate, ProfileCreate{Profile: Profile{Project: project(), Name: one("p", "q")}})
		case 6:
			w.do(KindProfileDelete, ProfileDelete{Project: project(), Name: one("p", "q")})
		case 7:
			kind := one(EntityNetwork, EntityVolume)
			b := EntityCreate{ID: fmt.Sprint("e", n), Kind: kind, Project: project(), Name: name(), Type: "bridge", MemberID: "id1"}
			if kind == EntityVolume {
				b.Pool, b.Config = one("x", "xy"), map[string]string{"size": one("1GiB", "7EiB", "8191PiB", "5")}
			}
			w.do(KindEntityCreate, b)
		case 8, 9:
			all := slices.Concat(v.Entities(EntityNetwork), v.Entities(EntityVolume))
			if len(all) == 0 {
				continue
			}
			e := all[r.IntN(len(all))]
			if e.Deleting {
				w.do(KindEntityReport, EntityReport{ID: e.ID, MemberID: "id1", Revision: e.Revision, Status: EntityPending, Gone: true})
			} else {
				w.do(KindEntityDelete, EntityDelete{ID: e.ID})
			}
		}
		users += w.sameAsAWalk()
	}
	if users < 1000 {
		t.Errorf("only %d users were compared", users)
	}
}

// sameAsAWalk compares what the indexes and sums say with what all rows say. It returns how many users there are.
func (w *world) sameAsAWalk() (users int) {
	w.t.Helper()
	v := w.s.View()
	size := map[string]int64{}
	for _, kind := range []string{EntityPool, EntityNetwork, EntityVolume} {
		for _, e := range v.Entities(kind) {
			var want []string
			for _, p := range v.Profiles() {
				if profileUses(v.txn, p, e) {
					want = append(want, p.url())
				}
			}
			for _, volume := range v.Entities(EntityVolume) {
				if e.Kind == EntityPool && volume.Pool == e.Name && !volume.Deleting {
					want = append(want, volume.fullURL(v.txn))
				}
			}
			slices.Sort(want)
			if got := v.UsedBy(e); !slices.Equal(got, want) {
				w.t.Fatalf("%s %s in %q: found %q, a walk finds %q", kind, e.Name, e.Project, got, want)
			}
			users += len(want)
			if kind == EntityVolume {
				n, _ := e.volumeSize()
				for _, key := range []string{e.Project + " disk", e.Project + " disk." + e.Pool} {
					if size[key] += n; size[key] < 0 {
						size[key] = 1<<63 - 1 - n // stays the largest number
						size[key] += n
					}
				}
			}
		}
	}
	var restricted []string
	for _, p := range v.Projects() {
		if strings.Contains(p.Config[restrictedGroups], "default") {
			restricted = append(restricted, "/1.0/projects/"+p.Name)
		}
		for _, resource := range []string{"disk", "disk.x", "disk.xy"} {
			if got, want := v.ProjectUse(p.Name, resource), size[p.Name+" "+resource]; got != want {
				w.t.Fatalf("%s of %s: %d, a walk finds %d", resource, p.Name, got, want)
			}
		}
	}
	if got := v.GroupUsedBy(DefaultGroup); !slices.Equal(got, restricted) {
		w.t.Fatalf("the group is used by %q, a walk finds %q", got, restricted)
	}
	return users
}

// To look for the users of one object, or to add one, costs the same among a hundred other objects and among a
// thousand.
func TestObjectCostIsIndependentOfTableSize(t *testing.T) {
	costs := func(others int) (users, volume float64) {
		w := newTenant(t, map[string]string{limitDisk: "100TiB"})
		w.must(KindEntityCreate, gibibyte("mine"))
		use := func(source string) map[string]map[string]string {
			return map[string]map[string]string{"data": {"type": "disk", "pool": "local", "source": source, "path": "/data"}}
		}
		w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "shop", Name: "mine", Devices: use("mine")}})
		for i := range others {
			name := fmt.Sprintf("v%04d", i)
			w.must(KindEntityCreate, gibibyte(name))
			w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "shop", Name: name, Devices: use(name)}})
		}
		v := w.s.View()
		mine, _ := v.Entity("mine")
		if got := v.UsedBy(mine); len(got) != 1 {
			t.Fatalf("used by %q", got)
		}
		users = testing.AllocsPerRun(10, func() { v.UsedBy(mine) })
		n := 0
		volume = testing.AllocsPerRun(10, func() {
			n++
			w.must(KindEntityCreate, gibibyte(fmt.Sprintf("more%d", n)))
		})
		return users, volume
	}
	usersOfFew, volumeOfFew := costs(100)
	usersOfMany, volumeOfMany := costs(1000)
	if usersOfMany > usersOfFew+5 || volumeOfMany > 1.2*volumeOfFew+50 {
		t.Errorf("allocations to find the users of a volume: %v among 100, %v among 1,000; to make a volume: %v, %v",
			usersOfFew, usersOfMany, volumeOfFew, volumeOfMany)
	}
}

func gibibyte(name string) EntityCreate { return volume("local", name, "1GiB") }
