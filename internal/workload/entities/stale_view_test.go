package entities

import (
	"context"
	"testing"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/host/network"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// wires has networks in memory: their addresses by name, once they are started.
type wires struct {
	NetworkDrivers
	up map[string]string
}

func (w wires) Check(context.Context, network.Network) error { return nil }
func (w wires) Start(_ context.Context, n network.Network) error {
	w.up[n.Name] = n.Config["ipv4.address"]
	return nil
}
func (w wires) Create(ctx context.Context, n network.Network) error    { return w.Start(ctx, n) }
func (w wires) Update(ctx context.Context, _, n network.Network) error { return w.Start(ctx, n) }
func (w wires) Delete(_ context.Context, n network.Network) error      { delete(w.up, n.Name); return nil }

// accepting is a lagging store whose proposals reach the leader.
type accepting struct{ lagging }

func (a *accepting) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		return state.Result{}, err
	}
	a.leader.index++
	results, _, err := a.leader.s.Apply(a.leader.index, 1, entry)
	return results[0], err
}

// silent is an accepting store that cannot reach a quorum.
type silent struct{ accepting }

func (*silent) Read(context.Context) (*raftstore.View, error) { return nil, api.NoQuorum }

// pass lets the applier do all that there is to do now, and reports whether it will try something again later.
func pass(t *testing.T, a *Applier) (again bool) {
	t.Helper()
	for {
		a.scan(a.env.Store.Local())
		a.assign(t.Context())
		if len(a.queues.order) == 0 {
			return len(a.later.waiting) > 0
		}
		a.finish(<-a.done)
	}
}

func (w *tables) bridge(id, address string) {
	w.must(state.KindEntityCreate, state.EntityCreate{ID: id, Kind: state.EntityNetwork, Project: "default", Name: id, Type: "bridge", MemberID: "id1",
		Config: map[string]string{"ipv4.address": address}})
}

// The daemon was killed. Its tables are older than its records, which say what it has done since.
func TestTablesThatLagAfterACrashUndoNothing(t *testing.T) {
	t.Parallel()
	for name, quorum := range map[string]bool{"with a quorum": true, "without a quorum": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			leader := newTables(t)
			leader.bridge("changed", "10.0.1.1/24")
			leader.bridge("deleted", "10.0.2.1/24")
			stale := leader.view() // both are to be created

			e, _ := leader.s.View().Entity("changed")
			leader.report("changed", 1, api.EntityCreated)
			leader.must(state.KindEntityUpdate, state.EntityUpdate{ID: "changed", Expect: e.Hash(), Config: map[string]string{"ipv4.address": "10.0.3.1/24"}})
			leader.report("changed", 2, api.EntityCreated)
			leader.must(state.KindEntityDelete, state.EntityDelete{ID: "deleted"})
			leader.must(state.KindEntityReport, state.EntityReport{ID: "deleted", MemberID: "id1", Revision: 2, Status: api.EntityPending, Gone: true})
			records := memory{"changed": localstore.Resource{ID: "changed", Owner: "id1", Kind: state.EntityNetwork, Project: "default", Name: "changed", Type: "bridge",
				Config: map[string]string{"ipv4.address": "10.0.3.1/24"}, Revision: 2, Done: true}}

			up := map[string]string{}
			machine := newTestMachine(MachineConfig{Records: records, Network: wires{up: up}})
			behind := accepting{lagging{leader: leader, stale: stale}}
			var store controller.Store = &behind
			if !quorum {
				store = &silent{behind}
			}
			a := NewApplier(envOf(store), machine, func() []string { return []string{"id1"} })
			if again := pass(t, a); again == quorum {
				t.Errorf("it looks again later: %v", again)
			}
			pass(t, a)
			if len(records) != 1 || records["changed"].Revision != 2 || records["changed"].Config["ipv4.address"] != "10.0.3.1/24" {
				t.Errorf("its notes say %+v", records)
			}
			if len(up) != 1 || up["changed"] != "10.0.3.1/24" {
				t.Errorf("the machine has %v", up)
			}
		})
	}
}

// The member restarts while it is cut off from the others. The network that it has goes on, and no new one is created.
func TestNetworksStartWithoutAQuorum(t *testing.T) {
	t.Parallel()
	leader := newTables(t)
	leader.bridge("old", "10.0.1.1/24")
	leader.report("old", 1, api.EntityCreated)
	leader.bridge("new", "10.0.2.1/24")
	records := memory{"old": localstore.Resource{ID: "old", Owner: "id1", Kind: state.EntityNetwork, Project: "default", Name: "old", Type: "bridge",
		Config: map[string]string{"ipv4.address": "10.0.1.1/24"}, Revision: 1, Done: true}}
	up := map[string]string{}
	store := &silent{accepting{lagging{leader: leader, stale: leader.view()}}}
	a := NewApplier(envOf(store), newTestMachine(MachineConfig{Records: records, Network: wires{up: up}}), func() []string { return []string{"id1"} })
	if again := pass(t, a); !again || len(up) != 1 || up["old"] == "" {
		t.Errorf("again: %v, up: %v", again, up)
	}
}

// The daemon was killed after it made the network and before it reported that. Nothing has been started since.
func TestNetworkThatWasMadeButNotReportedIsStarted(t *testing.T) {
	t.Parallel()
	leader := newTables(t)
	leader.bridge("br0", "10.0.1.1/24")
	records := memory{"br0": localstore.Resource{ID: "br0", Owner: "id1", Kind: state.EntityNetwork, Project: "default", Name: "br0", Type: "bridge",
		Config: map[string]string{"ipv4.address": "10.0.1.1/24"}, Revision: 1, Done: true}}
	up := map[string]string{}
	store := &accepting{lagging{leader: leader, stale: leader.view()}}
	a := NewApplier(envOf(store), newTestMachine(MachineConfig{Records: records, Network: wires{up: up}}), func() []string { return []string{"id1"} })
	for range 2 { // the report changes the row, which is cause to look again
		pass(t, a)
		store.stale = leader.view()
	}
	if e, _ := leader.s.View().Entity("br0"); e.Members["id1"].Status != api.EntityCreated || up["br0"] == "" {
		t.Errorf("%+v, up: %v", e.Members, up)
	}
}
