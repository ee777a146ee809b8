package merge

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// randomWorld builds a state from few names, so that two of them collide often.
func randomWorld(t *testing.T, member string, rng *rand.Rand) *world {
	w := newWorld(t, member)
	w.tolerant = true
	pick := func(options ...string) string { return options[rng.IntN(len(options))] }
	project := func() string { return pick("default", "default", "team", "lab") }
	device := func() config {
		switch rng.IntN(4) {
		case 0:
			return diskOf(pick("p1", "p2"), pick("v1", "v2/dir"))
		case 1:
			return config{"type": "nic", "nictype": "bridged", "parent": pick("n1", "n2", "unmanaged")}
		}
		return state.WithoutEmpty(config{"type": "nic", "network": pick("n1", "n2"), "security.acls": pick("", "", "a1", "a1, a2")})
	}
	w.pool("p1", "dir", nil)
	w.pool(pick("p2", "p2", "p2", "p3"), "btrfs", nil)
	for n := range 2 {
		subnet := fmt.Sprintf("10.%d.%d.1/24", n, rng.IntN(2))
		w.bridge(pick(fmt.Sprint("n", n+1), fmt.Sprint("n", n+1), "n3"), config{"ipv4.address": subnet, "bridge.mode": pick("", "", "overlay")})
	}
	for _, name := range []string{"team", "lab"}[:rng.IntN(3)] {
		w.project(name, config{"features.profiles": pick("true", "true", "false"), "features.storage.volumes": pick("true", "true", "false")})
	}
	for range 3 {
		w.addressSet(pick("s1", "s2"), pick("192.0.2.1", "192.0.2.1", "192.0.2.2"))
		w.acl(pick("a1", "a2"), pick("$s1", "$s2,198.51.100.0/24", "a1", "a2", "@external"))
		w.volume(w.view().Owner(project(), state.ProjectFeatureVolumes), pick("p1", "p2"), pick("v1", "v2"))
		w.profile(project(), pick("default", "extra"), config{"limits.cpu": pick("1", "1", "2")}, devices{"root": rootOn("p1"), pick("d1", "d2"): device()})
		w.image(pick("a", "b", "c"), pick("debian", "alpine"), pick("default", "extra"))
	}
	for range 6 {
		id := w.instance(state.Instance{
			Project: project(), Name: pick("web", "db", member+"1", member+"2"), Running: rng.IntN(3) == 0,
			Profiles: [][]string{{"default"}, {"default", "extra"}, {}}[rng.IntN(3)],
			Devices:  devices{"root": rootOn(pick("p1", "p2")), pick("d1", "d3"): device()},
		})
		w.snapshot(id, "before")
	}
	w.forward("n1", pick("198.51.100.1", "198.51.100.2", "198.51.100.3"), "10.0.0.9")
	return w
}

func randomRenames(own *Inventory, rng *rand.Rand) (all []api.JoinRename) {
	for n, r := range listObjects(own) {
		if r.kind != kindPool && r.name != api.DefaultProject && rng.IntN(8) == 0 {
			all = append(all, api.JoinRename{Entity: r.kind, Project: r.project, Name: r.name, NewName: fmt.Sprint("new", n)})
		}
	}
	return all
}

// describeACL returns the meaning of an ACL, without any names, to a depth that covers the cycles of two.
func describeACL(view *state.View, name string, depth int) string {
	a, ok := view.ACL("default", name)
	if !ok || depth == 0 {
		return fmt.Sprint(ok)
	}
	return fmt.Sprint(collect.Map(api.ParseList(a.Ingress[0].Source), func(subject string) string {
		if set, isSet := view.AddressSet("default", strings.TrimPrefix(subject, "$")); isSet {
			return fmt.Sprint(set.Addresses)
		}
		if _, isACL := view.ACL("default", subject); isACL {
			return describeACL(view, subject, depth-1)
		}
		return subject
	}))
}

// effective returns the expanded settings of an instance, in which names are replaced by what they refer to. ids translates the IDs
// of pools and networks. The function shares no code with the planner.
func effective(view *state.View, i *state.Instance, ids func(string) string) (config, devices) {
	keys, attached := view.Expand(i)
	maps.DeleteFunc(keys, func(key, _ string) bool { return key == "volatile.apply_template" || key == state.CloudInitIDKey })
	for name, device := range attached {
		next := maps.Clone(device)
		if pool, ok := view.Pool(device["pool"]); ok {
			next["pool"] = ids(pool.ID)
		}
		if volume, err := view.VolumeFor(i, device); err == nil {
			_, dir := state.SplitVolume(device["source"])
			next["source"] = volume.ID + "/" + dir
		}
		if bridge := view.BridgeOf(i.Project, device); bridge != nil {
			delete(next, "parent")
			next["network"] = ids(bridge.ID)
		}
		next["security.acls"] = fmt.Sprint(collect.Map(api.ParseList(device["security.acls"]), func(acl string) string { return describeACL(view, acl, 4) }))
		attached[name] = next
	}
	return keys, attached
}

// rowsOf returns the lines of a view's snapshot, without the rows to which a new member adds its part or location.
func rowsOf(t *testing.T, view *state.View) []string {
	var snapshot bytes.Buffer
	if err := view.Persist(&snapshot); err != nil {
		t.Fatal(err)
	}
	return collect.Filter(strings.Split(snapshot.String(), "\n"), func(line string) bool {
		table, _, _ := strings.Cut(strings.TrimPrefix(line, `{"table":"`), `"`)
		return strings.HasPrefix(line, `{"table"`) && !slices.Contains([]string{"entity", "overlay", "image-file", "request"}, table)
	})
}

//test:norace
func TestRandomMergesKeepBothSides(t *testing.T) {
	const seeds = 150
	joined, imported := 0, 0
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			cluster, server := randomWorld(t, "theirs", rng), randomWorld(t, "own", rng)
			own, before := server.inventory(), rowsOf(t, cluster.view())
			req := Request{Rename: randomRenames(own, rng), Suggest: true}
			plan := planFor(own, cluster, req)
			if again := planFor(own, cluster, req); !reflect.DeepEqual(plan, again) || !reflect.DeepEqual(own, server.inventory()) {
				t.Fatalf("the plan is no pure function:\n%s\n\n%s", summary(plan), summary(again))
			}
			for _, conflict := range plan.Conflicts {
				if conflict.Hint == "" {
					t.Errorf("no remedy: %v", conflict.Message)
				}
			}
			if len(plan.Conflicts) > 0 {
				return
			}
			confirmed := planFor(own, cluster, Request{Rename: append(req.Rename, plan.Suggested...), AllowRestart: plan.Restarts > 0})
			if len(confirmed.Conflicts) > 0 || !reflect.DeepEqual(confirmed.Steps, plan.Steps) {
				t.Fatalf("the confirmed plan differs:\n%s\n\n%s", summary(plan), summary(confirmed))
			}
			after := merged(t, cluster, plan)
			requireClusterUnchanged(t, cluster.view(), before, after)
			requireInstancesUnchanged(t, server.view(), plan, after)
			joined++
			imported += len(own.Instances)
		})
	}
	t.Logf("%d of %d servers have joined, with %d instances", joined, seeds, imported)
	if joined < seeds/5 || imported < joined {
		t.Error("too few merges were checked")
	}
}

func requireClusterUnchanged(t *testing.T, cluster *state.View, rows []string, after *state.View) {
	t.Helper()
	kept := collect.Set(rowsOf(t, after))
	for _, row := range rows {
		if !kept[row] {
			t.Errorf("a row of the cluster has changed: %s", row)
		}
	}
	for _, kind := range []string{state.EntityPool, state.EntityNetwork, state.EntityVolume} {
		for _, e := range cluster.Entities(kind) {
			now, _ := after.Entity(e.ID)
			now = now.Clone()
			delete(now.Members, newMember)
			if !reflect.DeepEqual(now, e.Clone()) {
				t.Errorf("%+v has become %+v", e, now)
			}
		}
	}
	for _, p := range cluster.Profiles() { // also those without a row
		if now, _ := after.Profile(p.Project, p.Name); now.Hash() != p.Hash() {
			t.Errorf("%+v has become %+v", p, now)
		}
	}
}

func requireInstancesUnchanged(t *testing.T, server *state.View, plan *Plan, after *state.View) {
	t.Helper()
	converted := map[string]string{}
	for _, c := range plan.Conversions {
		converted[c.From] = c.To
	}
	for _, i := range server.Instances("") {
		now, ok := after.Instance(i.ID)
		if !ok || now.MemberID != newMember || now.Running != i.Running || after.SnapshotCount(i.ID) != server.SnapshotCount(i.ID) {
			t.Fatalf("%+v has become %+v", i, now)
		}
		pairs := [][2]*state.Instance{{i, now}}
		for n, s := range server.Snapshots(i.ID) {
			pairs = append(pairs, [2]*state.Instance{s.Of(i), after.Snapshots(i.ID)[n].Of(now)})
		}
		for _, pair := range pairs {
			wantKeys, wantDevices := effective(server, pair[0], func(id string) string { return converted[id] })
			keys, attached := effective(after, pair[1], func(id string) string { return id })
			if !maps.Equal(keys, wantKeys) || !reflect.DeepEqual(attached, wantDevices) {
				t.Errorf("%s had\n%v %v\nand has\n%v %v\n%s", i.Name, wantKeys, wantDevices, keys, attached, summary(plan))
			}
		}
	}
}
