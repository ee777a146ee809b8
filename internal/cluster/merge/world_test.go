package merge

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

type (
	config  = map[string]string
	devices = map[string]map[string]string
)

// A world is the state of a standalone server, or of a cluster with one member.
type world struct {
	t      *testing.T
	store  *state.Store
	member string
	index  uint64
	// tolerant makes the helpers ignore rejections, so that a random history keeps what is valid.
	tolerant bool
}

func newWorld(t *testing.T, member string) *world { return newWorldAt(t, member, state.CommandVersion) }

func newWorldAt(t *testing.T, member string, version int) *world {
	w := &world{t: t, store: state.New(), member: member}
	w.do(state.KindClusterInit, state.ClusterInit{ClusterID: "cluster-" + member, Member: state.Member{
		ID: member, Name: state.Standalone, Certificate: "pem", Fingerprint: "fp-" + member, CommandVersion: version,
	}})
	return w
}

// newPair returns a cluster and a server, each with a dir pool local and a bridge br0 in its default profile.
func newPair(t *testing.T) (cluster, server *world) {
	cluster, server = newWorld(t, "theirs"), newWorld(t, "own")
	for _, w := range []*world{cluster, server} {
		w.pool("local", "dir", nil)
		w.bridge("br0", config{"ipv4.address": "10.1.0.1/24"})
		w.profile("default", "default", nil, devices{"root": rootOn("local"), "eth0": nicOn("br0")})
	}
	return cluster, server
}

func rootOn(pool string) config   { return config{"type": "disk", "path": "/", "pool": pool} }
func nicOn(network string) config { return config{"type": "nic", "network": network} }
func diskOf(pool, volume string) config {
	return config{"type": "disk", "path": "/data", "pool": pool, "source": volume}
}

func (w *world) view() *state.View { return w.store.View() }

func (w *world) try(kind string, body any) error {
	w.t.Helper()
	w.index++
	cmd, err := state.NewCommand(kind, fmt.Sprint("request", w.index), time.Unix(1800000000+int64(w.index), 0).UTC(), nil, body)
	if err != nil {
		w.t.Fatal(err)
	}
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		w.t.Fatal(err)
	}
	results, _, err := w.store.Apply(w.index, 1, entry)
	if err != nil {
		w.t.Fatal(err)
	}
	if results[0].Err != nil {
		return results[0].Err
	}
	return nil
}

func (w *world) do(kind string, body any) {
	w.t.Helper()
	if err := w.try(kind, body); err != nil && !w.tolerant {
		w.t.Fatalf("%s: %v", kind, err)
	}
}

func (w *world) id(parts ...string) string { return w.member + "-" + strings.Join(parts, "-") }

func (w *world) entity(b state.EntityCreate) {
	w.t.Helper()
	b.ID, b.MemberID = w.id(b.Kind, b.Project, b.Pool, b.Name), w.member
	w.do(state.KindEntityCreate, b)
	w.do(state.KindEntityReport, state.EntityReport{ID: b.ID, MemberID: w.member, Revision: 1, Status: state.EntityCreated})
}

func (w *world) pool(name, driver string, keys config) {
	w.t.Helper()
	w.entity(state.EntityCreate{Kind: state.EntityPool, Name: name, Type: driver, Config: keys})
}

func (w *world) bridge(name string, keys config) {
	w.t.Helper()
	w.entity(state.EntityCreate{Kind: state.EntityNetwork, Project: "default", Name: name, Type: "bridge", Config: keys})
}

func (w *world) macvlan(name string, keys config) {
	w.t.Helper()
	w.entity(state.EntityCreate{
		Kind: state.EntityNetwork, Project: "default", Name: name, Type: "macvlan", Config: keys, MemberConfig: config{"parent": "eth0"},
	})
}

func (w *world) volume(project, pool, name string) {
	w.t.Helper()
	w.entity(state.EntityCreate{Kind: state.EntityVolume, Project: project, Pool: pool, Name: name, Type: api.VolumeFilesystem})
}

func (w *world) project(name string, keys config) {
	w.t.Helper()
	w.do(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: name, Config: keys}})
}

func (w *world) profile(project, name string, keys config, attached devices) {
	w.t.Helper()
	row := state.Profile{Project: project, Name: name, Config: keys, Devices: attached}
	if old, exists := w.view().Profile(project, name); exists {
		w.do(state.KindProfileUpdate, state.ProfileUpdate{Profile: row, Expect: old.Hash()})
	} else {
		w.do(state.KindProfileCreate, state.ProfileCreate{Profile: row})
	}
}

func (w *world) addressSet(name string, addresses ...string) {
	w.t.Helper()
	row := state.AddressSet{Object: state.Object{Project: "default", Name: name}, Addresses: addresses}
	w.do(state.AddressSets.Command("create"), state.ObjectCreate[state.AddressSet]{Row: row})
}

// acl creates or replaces an ACL that allows one source.
func (w *world) acl(name, source string) {
	w.t.Helper()
	row := state.ACL{
		Object: state.Object{Project: "default", Name: name}, Ingress: []api.NetworkACLRule{{Action: "allow", State: "enabled", Source: source}},
	}
	if old, exists := w.view().ACL("default", name); exists {
		w.do(state.ACLs.Command("update"), state.ObjectUpdate[state.ACL]{Row: row, Expect: state.ACLs.Hash(old)})
	} else {
		w.do(state.ACLs.Command("create"), state.ObjectCreate[state.ACL]{Row: row})
	}
}

// instance creates an instance with the profile default, unless i has profiles, and returns its ID.
func (w *world) instance(i state.Instance) string {
	w.t.Helper()
	if i.Project == "" {
		i.Project = "default"
	}
	if i.Profiles == nil {
		i.Profiles = []string{"default"}
	}
	if i.ID == "" {
		i.ID = w.id(i.Project, i.Name)
	}
	i.MemberID = w.member
	w.do(state.KindInstanceCreate, state.InstanceCreate{Instance: i})
	w.do(state.KindInstanceSettle, state.InstanceSettle{ID: i.ID, Start: i.Running})
	return i.ID
}

func (w *world) snapshot(parent, name string) {
	w.t.Helper()
	w.do(state.KindSnapshotCreate, state.SnapshotCreate{ID: parent + "-" + name, Parent: parent, Name: name})
	w.do(state.KindSnapshotSettle, state.SnapshotSettle{ID: parent + "-" + name})
}

func (w *world) image(digit, alias string, profiles ...string) {
	w.t.Helper()
	w.do(state.KindImageCreate, state.ImageCreate{
		Image: state.Image{Project: "default", Fingerprint: strings.Repeat(digit, 64), Profiles: profiles}, MemberID: w.member,
		Aliases: []state.ImageAlias{{Name: alias}},
	})
}

func (w *world) forward(network, listen, target string) {
	w.t.Helper()
	key := state.ForwardKey{NetworkID: w.id(state.EntityNetwork, "default", "", network), Listen: listen, MemberID: w.member}
	w.do(state.KindForwardCreate, state.ForwardCreate{Forward: state.Forward{ForwardKey: key, Config: config{api.ForwardTargetKey: target}}})
}

// inventory returns the inventory as a member receives it.
func (w *world) inventory() *Inventory {
	data, err := json.Marshal(InventoryOf(w.view(), w.member))
	own := new(Inventory)
	if err == nil {
		err = json.Unmarshal(data, own)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return own
}

const newMember = "joined"

func planFor(own *Inventory, cluster *world, req Request) *Plan {
	req.MemberID, req.Name, req.Address = newMember, "server3", "192.0.2.3:8443"
	return NewPlan(own, cluster.view(), req)
}

// merged returns the cluster after the steps of a plan. It applies each step twice, as a resumed join may.
func merged(t *testing.T, cluster *world, plan *Plan) *state.View {
	t.Helper()
	r, err := cluster.view().RehearseJoin(newMember, "server3", "192.0.2.3:8443")
	if err != nil {
		t.Fatal(err)
	}
	for round := range 2 {
		for _, step := range plan.Steps {
			if err := r.Import(step.Import); err != nil {
				t.Fatalf("round %d, %s: %v", round, step.Object, err)
			}
		}
	}
	return r.View()
}

// summary returns a plan as lines of text.
func summary(plan *Plan) string {
	var lines []string
	for _, c := range plan.Changes {
		lines = append(lines, fmt.Sprintf("%s %s: %s", c.Entity, c.Name, c.Effect))
	}
	for _, warning := range plan.Warnings {
		lines = append(lines, "warning: "+warning)
	}
	for _, c := range plan.Conflicts {
		lines = append(lines, fmt.Sprintf("conflict: %s (%s)", c.Message, c.Hint))
	}
	return strings.Join(lines, "\n")
}
