package entities

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/host/network"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A bench is a server that is alone, with disks and networks in memory. It counts how often its records are read.
type bench struct {
	controller.Store
	*tables
	machine *Machine
	applier *Applier

	mu      sync.Mutex
	records memory
	reads   int // calls that read one note, or the records of one name
	copies  int // calls that copy all records
	done    []string
	held    map[string]chan struct{} // by action: it waits until the channel is closed
	reports int
	gather  int // no report gets through before this many are in progress
	through chan struct{}
}

func newBench(t *testing.T) *bench {
	b := &bench{tables: newTables(t), records: memory{}, held: map[string]chan struct{}{}, through: make(chan struct{})}
	b.machine = newTestMachine(MachineConfig{Records: b, Storage: disks{b: b}, Network: links{b: b}})
	b.applier = NewApplier(envOf(b), b.machine, func() []string { return []string{"id1"} })
	return b
}

// run lets the applier work until the test ends.
func (b *bench) run() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b.applier.Run(ctx)
	}()
	b.t.Cleanup(func() { cancel(); <-ended })
}

func (b *bench) ID() string                                    { return "id1" }
func (b *bench) Local() *raftstore.View                        { return b.view() }
func (b *bench) Read(context.Context) (*raftstore.View, error) { return b.view(), nil }
func (b *bench) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	b.mu.Lock()
	if b.reports++; b.reports == b.gather {
		close(b.through)
	}
	waits := b.gather > 0
	b.mu.Unlock()
	if waits {
		<-b.through
	}
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		return state.Result{}, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.index++
	results, _, err := b.s.Apply(b.index, 1, entry)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], nil
}

// must proposes like tables.must, while an applier may run.
func (b *bench) must(kind string, body any) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tables.must(kind, body)
}

func (b *bench) create(kind, name, pool string, config map[string]string) {
	b.t.Helper()
	row := state.EntityCreate{ID: name, Kind: kind, Pool: pool, Name: name, Type: "dir", MemberID: "id1", MemberConfig: config}
	if kind != state.EntityPool {
		row.Project = "default"
	}
	if kind == state.EntityNetwork {
		row.Type, row.MemberConfig = "bridge", nil
		if config["parent"] != "" {
			row.Type, row.MemberConfig = "macvlan", config
		}
	}
	b.must(state.KindEntityCreate, row)
}

func (b *bench) Resources() []localstore.Resource {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.copies++
	return b.records.Resources()
}

func (b *bench) ResourceOf(id string) (localstore.Resource, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reads++
	return b.records.ResourceOf(id)
}

func (b *bench) ResourcesNamed(kind, name string) []localstore.Resource {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reads++
	return b.records.ResourcesNamed(kind, name)
}

func (b *bench) SetResource(n localstore.Resource) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.records.SetResource(n)
}

func (b *bench) ClearResource(id string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.records.ClearResource(id)
}

// hold keeps an action from being done until release is called.
func (b *bench) hold(what string) (release func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	held := make(chan struct{})
	b.held[what] = held
	return func() { close(held) }
}

func (b *bench) do(what string) error {
	b.mu.Lock()
	held := b.held[what]
	b.mu.Unlock()
	if held != nil {
		<-held
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.done = append(b.done, what)
	return nil
}

// hasDone returns what was done so far, in order.
func (b *bench) hasDone() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.done, ", ")
}

func (b *bench) status(id string) state.EntityStatus {
	row, _ := b.view().Entity(id)
	return row.Members["id1"].Status
}

type disks struct {
	StorageDrivers
	b *bench
}

func (disks) CheckDriver(context.Context, string) error                       { return nil }
func (disks) CheckPool(context.Context, storage.Pool) error                   { return nil }
func (disks) CheckVolume(context.Context, storage.Pool, storage.Volume) error { return nil }
func (disks) Volumes(context.Context, storage.Pool) ([]storage.Volume, error) { return nil, nil }

func (disks) LatestCheckpoints(context.Context, storage.Pool, string) ([]storage.Volume, error) {
	return nil, nil
}
func (d disks) ProbePool(context.Context, storage.Pool) storage.Health { return storage.Health{} }
func (d disks) MountPool(context.Context, storage.Pool) error          { return nil }
func (d disks) DeletePool(_ context.Context, p storage.Pool) error     { return d.b.do("delete " + p.Name) }
func (d disks) CreateVolume(_ context.Context, _ storage.Pool, v storage.Volume, _ storage.Filler) error {
	return d.b.do("create " + v.Name)
}
func (d disks) DeleteVolume(_ context.Context, _ storage.Pool, v storage.Volume) error {
	return d.b.do("delete " + v.Name)
}
func (d disks) CreatePool(_ context.Context, p storage.Pool) (map[string]string, error) {
	return map[string]string{"source": p.Config["source"]}, d.b.do("create " + p.Name)
}

type links struct {
	NetworkDrivers
	b *bench
}

func (links) Check(context.Context, network.Network) error { return nil }
func (links) Start(context.Context, network.Network) error { return nil }
func (l links) Create(_ context.Context, n network.Network) error {
	return l.b.do("create " + n.Name)
}
func (l links) Delete(_ context.Context, n network.Network) error {
	return l.b.do("delete " + n.Name)
}

func TestWorkForANewVolumeDoesNotGrowWithTheNumberOfVolumes(t *testing.T) {
	t.Parallel()
	cost := func(there int) (reads int) {
		b := newBench(t)
		b.create(state.EntityPool, "local", "", nil)
		for i := range there {
			b.create(state.EntityVolume, fmt.Sprintf("v%d", i), "local", nil)
		}
		pass(t, b.applier)
		b.reads, b.copies = 0, 0
		b.must(state.KindProfileCreate, state.ProfileCreate{Profile: state.Profile{Project: "default", Name: "p"}})
		pass(t, b.applier)
		if b.reads > 0 {
			t.Errorf("%d notes are read for a profile", b.reads)
		}
		b.create(state.EntityVolume, "one-more", "local", nil)
		pass(t, b.applier)
		if b.status("one-more") != state.EntityCreated || b.copies > 0 {
			t.Errorf("it is %s; all notes were copied %d times", b.status("one-more"), b.copies)
		}
		return b.reads
	}
	if few, many := cost(3), cost(300); few != many || few == 0 {
		t.Errorf("%d notes are read with 3 others, %d with 300", few, many)
	}
}

func TestASlowPoolHoldsUpNothingButItsVolumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		release := b.hold("create slow")
		b.create(state.EntityPool, "slow", "", nil)
		b.run()
		synctest.Wait()
		b.create(state.EntityVolume, "on-slow", "slow", nil)
		b.create(state.EntityPool, "quick", "", nil)
		b.create(state.EntityVolume, "on-quick", "quick", nil)
		b.create(state.EntityNetwork, "br0", "", nil)
		synctest.Wait()
		for id, want := range map[string]state.EntityStatus{
			"slow": state.EntityPending, "on-slow": state.EntityPending, "quick": state.EntityCreated, "on-quick": state.EntityCreated, "br0": state.EntityCreated,
		} {
			if got := b.status(id); got != want {
				t.Errorf("%s is %s, want %s", id, got, want)
			}
		}
		release()
		synctest.Wait()
		if !strings.HasSuffix(b.hasDone(), "create slow, create on-slow") || b.status("on-slow") != state.EntityCreated {
			t.Errorf("done: %s", b.hasDone())
		}
	})
}

// The member was away while one pool was deleted and another one was created on the same disk.
func TestAPoolIsMadeOnADiskThatAnotherOneHasLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		disk := map[string]string{"source": "/dev/sdb"}
		b.create(state.EntityPool, "z-old", "", disk)
		pass(t, b.applier)
		release := b.hold("delete z-old")
		b.must(state.KindEntityDelete, state.EntityDelete{ID: "z-old"})
		b.create(state.EntityPool, "a-new", "", disk)
		b.create(state.EntityPool, "file", "", nil) // which lies in a file of its own
		b.run()
		synctest.Wait()
		if b.status("a-new") != state.EntityPending || b.status("file") != state.EntityCreated {
			t.Errorf("before the disk is free: %s, %s", b.status("a-new"), b.status("file"))
		}
		release()
		synctest.Wait()
		if got := b.hasDone(); got != "create z-old, create file, delete z-old, create a-new" {
			t.Error(got)
		}
	})
}

func TestManyReportsAreUnderWayAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		const networks = 40
		for i := range networks {
			b.create(state.EntityNetwork, fmt.Sprintf("br%d", i), "", nil)
		}
		b.gather = networks // none gets through before all are there
		b.run()
		synctest.Wait()
		for i := range networks {
			if id := fmt.Sprintf("br%d", i); b.status(id) != state.EntityCreated {
				t.Errorf("%s is %s", id, b.status(id))
			}
		}
	})
}

func TestEntitiesOfAFormerReplicaAreRemovedFirst(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	former := func(kind, name, pool string) {
		b.records["old-"+name] = localstore.Resource{ID: "old-" + name, Owner: "id0", Kind: kind, Name: name, Pool: pool, Done: true}
	}
	former(state.EntityPool, "local", "")
	former(state.EntityVolume, "data", "local")
	former(state.EntityNetwork, "br0", "")
	b.create(state.EntityPool, "local", "", nil)
	b.create(state.EntityVolume, "data", "local", nil)
	b.create(state.EntityNetwork, "br0", "", nil)
	if pass(t, b.applier) {
		t.Error("something is left to do")
	}
	var pool, net []string
	for _, what := range b.done {
		if strings.HasSuffix(what, "br0") {
			net = append(net, what)
		} else {
			pool = append(pool, what)
		}
	}
	if want := []string{"delete local", "create local", "create data"}; !slices.Equal(pool, want) { // no request discards the volume
		t.Errorf("%v, want %v", pool, want)
	}
	if want := []string{"delete br0", "create br0"}; !slices.Equal(net, want) {
		t.Errorf("%v, want %v", net, want)
	}
}

// While the first pool is slow, the second pool and a network are created. Another network waits for the bridge that it
// uses.
func TestAJoiningServerMakesPoolsSideBySide(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.create(state.EntityPool, "a-slow", "", nil)
		b.create(state.EntityPool, "quick", "", nil)
		b.create(state.EntityNetwork, "above", "", map[string]string{"parent": "br0"})
		b.create(state.EntityNetwork, "br0", "", nil)
		release := b.hold("create a-slow")
		var parts map[string]state.EntityMember
		var err error
		joined := make(chan struct{})
		go func() {
			defer close(joined)
			parent := []api.ClusterMemberConfigKey{{Entity: state.EntityNetwork, Name: "above", Key: "parent", Value: "br0"}}
			parts, err = b.machine.CreateForJoin(t.Context(), "id2", b.view(), JoinOptions{Values: parent})
		}()
		synctest.Wait()
		done := strings.Split(b.hasDone(), ", ")
		if len(done) != 2 || !slices.Contains(done, "create quick") || !slices.Contains(done, "create br0") {
			t.Errorf("done while one pool is slow: %v", done)
		}
		release()
		<-joined
		if err != nil || len(parts) != 4 || parts["a-slow"].Status != state.EntityCreated {
			t.Errorf("%+v, %v", parts, err)
		}
		if !strings.HasSuffix(b.hasDone(), "create above") {
			t.Errorf("done: %s", b.hasDone())
		}
	})
}
