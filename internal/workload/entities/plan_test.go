package entities

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// tables is the state of a server that is not clustered, with the member ID id1.
type tables struct {
	t     *testing.T
	s     *state.Store
	index uint64
}

func newTables(t *testing.T) *tables {
	w := &tables{t: t, s: state.New()}
	w.must(state.KindClusterInit, state.ClusterInit{ClusterID: "c", Member: state.Member{ID: "id1", Certificate: "c", Fingerprint: "f", CommandVersion: state.CommandVersion}})
	return w
}

func (w *tables) must(kind string, body any) {
	w.t.Helper()
	cmd, err := state.NewCommand(kind, "", time.Unix(1800000000, 0), nil, body)
	if err != nil {
		w.t.Fatal(err)
	}
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		w.t.Fatal(err)
	}
	w.index++
	results, _, err := w.s.Apply(w.index, 1, entry)
	if err != nil {
		w.t.Fatal(err)
	}
	if results[0].Err != nil {
		w.t.Fatal(results[0].Err)
	}
}

func (w *tables) view() *raftstore.View { return &raftstore.View{View: w.s.View()} }

func (w *tables) pool(id string) {
	w.must(state.KindEntityCreate, state.EntityCreate{ID: id, Kind: state.EntityPool, Name: id, Type: "dir", MemberID: "id1"})
}

func (w *tables) report(id string, revision uint64, status state.EntityStatus) {
	w.must(state.KindEntityReport, state.EntityReport{ID: id, MemberID: "id1", Revision: revision, Status: status})
}

func record(id, owner string, revision uint64, done bool) localstore.Resource {
	return localstore.Resource{ID: id, Owner: owner, Kind: state.EntityPool, Name: id, Type: "dir", Revision: revision, Done: done}
}

func steps(list []step) string {
	names := map[verb]string{doClear: "clear", doRemove: "remove", doCreate: "make", doChange: "change", doStart: "start", doReport: "report"}
	var out []string
	for _, s := range list {
		name := s.record.Name
		if s.row != nil {
			name = s.row.Name
		}
		out = append(out, names[s.do]+" "+name)
	}
	return strings.Join(out, ", ")
}

// planFor returns the plan for all entities that the member has recorded or is to have.
func planFor(view *raftstore.View, owners []string, records []localstore.Resource, usable map[string]bool) []step {
	recorded := memory{}
	for _, n := range records {
		recorded[n.ID] = n
	}
	a := NewApplier(envOf(&lagging{stale: view}), newTestMachine(MachineConfig{Records: recorded}), func() []string { return owners })
	for id, is := range usable {
		a.machine.usable.Set(id, is)
	}
	a.seen = view
	return a.plan(a.allIDs(view))
}

func TestPlanFollowsRowsAndNotes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		rows    func(w *tables)
		records []localstore.Resource
		started bool
		want    string
	}{
		{"nothing to do", func(*tables) {}, nil, false, ""},
		{"new", func(w *tables) { w.pool("a") }, nil, false, "make a"},
		{"cut off while it was made", func(w *tables) { w.pool("a") }, []localstore.Resource{record("a", "id1", 1, false)}, false, "make a"},
		{"made, and the report was lost", func(w *tables) { w.pool("a") }, []localstore.Resource{record("a", "id1", 1, true)}, false, "report a"},
		{"made, after a start", func(w *tables) { w.pool("a"); w.report("a", 1, api.EntityCreated) }, []localstore.Resource{record("a", "id1", 1, true)}, false, "start a"},
		{"made and started", func(w *tables) { w.pool("a"); w.report("a", 1, api.EntityCreated) }, []localstore.Resource{record("a", "id1", 1, true)}, true, ""},
		{"unavailable", func(w *tables) { w.pool("a"); w.report("a", 1, api.EntityUnavailable) }, []localstore.Resource{record("a", "id1", 1, true)}, true, "start a"},
		{"failed", func(w *tables) { w.pool("a"); w.report("a", 1, api.EntityErrored) }, nil, false, ""},
		{"could not be changed, after a start", func(w *tables) { w.pool("a"); w.report("a", 1, api.EntityErrored) }, []localstore.Resource{record("a", "id1", 1, true)}, false, "start a"},
		{"changed", func(w *tables) {
			w.pool("a")
			w.report("a", 1, api.EntityCreated)
			e, _ := w.s.View().Entity("a")
			w.must(state.KindEntityUpdate, state.EntityUpdate{ID: "a", Expect: e.Hash(), Config: map[string]string{"user.x": "y"}})
		}, []localstore.Resource{record("a", "id1", 1, true)}, true, "change a"},
		{"deleted", func(w *tables) { w.pool("a"); w.must(state.KindEntityDelete, state.EntityDelete{ID: "a"}) }, []localstore.Resource{record("a", "id1", 1, true)}, true, "remove a"},
		{"deleted before it was made", func(w *tables) { w.pool("a"); w.must(state.KindEntityDelete, state.EntityDelete{ID: "a"}) }, nil, false, "remove a"},
		{"could not be removed", func(w *tables) {
			w.pool("a")
			w.must(state.KindEntityDelete, state.EntityDelete{ID: "a"})
			w.report("a", 2, api.EntityErrored)
		}, []localstore.Resource{record("a", "id1", 1, true)}, true, ""},
		{"a row that is not there removes nothing", func(*tables) {}, []localstore.Resource{record("a", "id1", 1, true)}, true, ""},
		{"of a replica that was given up", func(w *tables) { w.pool("a") }, []localstore.Resource{record("old", "id0", 1, true)}, false, "clear old, make a"},
		{"of a join under way", func(*tables) {}, []localstore.Resource{record("new", "joining", 1, true)}, false, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			w := newTables(t)
			test.rows(w)
			if got := steps(planFor(w.view(), []string{"joining", "id1"}, test.records, map[string]bool{"a": test.started})); got != test.want {
				t.Errorf("%q, want %q", got, test.want)
			}
		})
	}
}

func TestVolumesAreMadeAfterAndRemovedBeforeTheirPool(t *testing.T) {
	t.Parallel()
	w := newTables(t)
	w.pool("p")
	w.must(state.KindEntityCreate, state.EntityCreate{ID: "v", Kind: state.EntityVolume, Project: "default", Pool: "p", Name: "v", Type: "filesystem", MemberID: "id1"})
	if got := steps(planFor(w.view(), []string{"id1"}, nil, nil)); got != "make p, make v" {
		t.Error(got)
	}
	w.must(state.KindEntityDelete, state.EntityDelete{ID: "v"})
	w.must(state.KindEntityDelete, state.EntityDelete{ID: "p"})
	if got := steps(planFor(w.view(), []string{"id1"}, nil, nil)); got != "remove v, remove p" {
		t.Error(got)
	}
	pool, volume := record("p", "old", 1, true), record("v", "old", 1, true)
	volume.Kind = state.EntityVolume
	if got := steps(planFor(newTables(t).view(), []string{"id1"}, []localstore.Resource{pool, volume}, nil)); got != "clear v, clear p" {
		t.Error(got)
	}
}

func TestKeysThatAJoiningServerIsAsked(t *testing.T) {
	t.Parallel()
	w := newTables(t)
	w.pool("b")
	w.pool("a")
	w.must(state.KindEntityReport, state.EntityReport{ID: "a", MemberID: "id1", Revision: 1, Status: api.EntityCreated, Config: map[string]string{
		"source": "/x", "volatile.initial_source": "/x",
	}})
	w.must(state.KindEntityCreate, state.EntityCreate{ID: "n", Kind: state.EntityNetwork, Project: "default", Name: "up", Type: "physical", MemberID: "id1",
		MemberConfig: map[string]string{"parent": "eth0"}, Config: map[string]string{"mtu": "1400"}})
	got := MemberConfig(w.view(), "id1")
	if s := fmt.Sprint(got); s != `[{network up parent  "parent" property for network "up"} {storage-pool a source  "source" property for storage pool "a"}]` {
		t.Error(s)
	}
	rows := JoinEntities(w.view(), "", "")
	if len(rows) != 3 {
		t.Fatalf("%+v", rows)
	}
	values := []api.ClusterMemberConfigKey{
		{Entity: "storage-pool", Name: "a", Key: "source", Value: "/y"}, {Entity: "storage-pool", Name: "a", Key: "driver", Value: "dir"},
		{Entity: "storage-pool", Name: "nope", Key: "source", Value: "/y"},
	}
	if found := misplaced(rows, values); len(found) != 1 || found[0].Message != `member_config: the cluster has no storage pool "nope"; it has: a, b` {
		t.Errorf("%+v", found)
	}
}

func TestValuesOfAJoiningServerThatHaveNoEffectAreRefused(t *testing.T) {
	t.Parallel()
	rows := []api.JoinEntity{
		{Kind: "storage-pool", Name: "local", Type: "dir", Config: api.ConfigMap{"rsync.bwlimit": "5"}},
		{Kind: "network", Name: "up", Type: "physical"},
	}
	for _, tt := range []struct{ entity, name, key, value, want, hint string }{
		{"storage-pool", "local", "source", "/x", "", ""},
		{"storage-pool", "Local", "source", "/x", `the cluster has no storage pool "Local"; it has: local`, "correct the name"},
		{"network", "local", "parent", "eth0", `the cluster has no network "local"; it has: up`, "correct the name"},
		{"storage_pool", "local", "source", "/x", `unknown entity type "storage_pool" (key "source" of "local")`, "use storage-pool or network"},
		{"", "local", "source", "/x", `unknown entity type ""`, "use storage-pool or network"},
		{"storage-pool", "local", "sorce", "/x", `"sorce" is not a member-specific key of the storage pool "local"`, "the member-specific keys are: source, source.wipe"},
		{"network", "up", "mtu", "9000", `"mtu" is not a member-specific key`, "the member-specific keys are: parent"},
		{"storage-pool", "local", "rsync.bwlimit", "6", `"rsync.bwlimit" is not a member-specific key`, "it is a cluster-wide key: 5"},
		// These are accepted.
		{"storage-pool", "local", "rsync.bwlimit", "5", "", ""},
		{"storage-pool", "my-pool", "source", "", "", ""},
		{"storage-pool", "my-pool", "driver", "zfs", "", ""},
	} {
		found := misplaced(rows, []api.ClusterMemberConfigKey{{Entity: tt.entity, Name: tt.name, Key: tt.key, Value: tt.value}})
		if tt.want == "" != (len(found) == 0) || len(found) > 0 && (!strings.Contains(found[0].Message, tt.want) || !strings.Contains(found[0].Hint, tt.hint)) {
			t.Errorf("%+v: got %+v", tt, found)
		}
	}
	source := func(value string) api.ClusterMemberConfigKey {
		return api.ClusterMemberConfigKey{Entity: "storage-pool", Name: "local", Key: "source", Value: value}
	}
	if found := misplaced(rows, []api.ClusterMemberConfigKey{source("/x"), source(""), source("/x")}); len(found) != 0 {
		t.Errorf("one value, given twice: %+v", found)
	}
	found := misplaced(rows, []api.ClusterMemberConfigKey{source("/x"), source("/y")})
	if want := `"source" of the storage pool "local" has two values: /x and /y`; len(found) != 1 || !strings.Contains(found[0].Message, want) {
		t.Errorf("two values: %+v", found)
	}
}
