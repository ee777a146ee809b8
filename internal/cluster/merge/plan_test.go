package merge

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

func rename(entity, name, newName string) []api.JoinRename {
	return []api.JoinRename{{Entity: entity, Name: name, NewName: newName}}
}

// otherSubnet gives the server a bridge br1 that the cluster has with another subnet.
func otherSubnet(cluster, server *world) {
	cluster.bridge("br1", config{"ipv4.address": "10.2.0.1/24"})
	server.bridge("br1", config{"ipv4.address": "10.3.0.1/24"})
}

func runningOn(network string) state.Instance {
	return state.Instance{Name: "web", Running: true, Devices: devices{"eth0": nicOn(network)}}
}

func TestPlanFollowsTheRules(t *testing.T) {
	for name, c := range map[string]struct {
		prepare   func(cluster, server *world)
		req       Request
		conflicts int
		restarts  int
		want      []string
	}{
		"equal servers": {
			prepare: func(_, server *world) { server.instance(state.Instance{Name: "web", Running: true}) },
			want:    []string{`pool local: becomes this member's part`, `network br0: becomes this member's part`},
		},
		"an empty pool": {
			prepare: func(_, server *world) { server.pool("spare", "btrfs", nil) },
			want:    []string{"pool spare: is empty, and is dropped"},
		},
		"a pool with another driver": {
			prepare: func(cluster, server *world) {
				cluster.pool("fast", "zfs", nil)
				server.pool("fast", "btrfs", nil)
				server.volume("default", "fast", "data")
			},
			conflicts: 1, want: []string{`no pool "fast" with the driver btrfs`, "incus storage create NAME btrfs"},
		},
		"thick and thin LVM": {
			prepare: func(cluster, server *world) {
				cluster.pool("vg", "lvm", nil)
				server.pool("vg", "lvm", config{"lvm.use_thinpool": "false"})
				server.volume("default", "vg", "data")
			},
			conflicts: 1, want: []string{"lvm.use_thinpool=false"},
		},
		"a script maps no pool by itself": {
			prepare: func(cluster, server *world) {
				cluster.pool("fast", "btrfs", nil)
				server.pool("mine", "btrfs", nil)
				server.volume("default", "mine", "data")
			},
			conflicts: 1, want: []string{"{entity: storage-pool, name: mine, new_name: fast}"},
		},
		"a dialogue maps a pool": {
			prepare: func(cluster, server *world) {
				cluster.pool("fast", "btrfs", nil)
				server.pool("mine", "btrfs", nil)
				server.volume("default", "mine", "data")
			},
			req: Request{Suggest: true}, want: []string{`pool mine: becomes this member's part of the cluster's pool "fast"`},
		},
		"a new bridge": {
			prepare: func(_, server *world) {
				server.bridge("br1", config{"ipv4.address": "10.3.0.1/24"})
				server.instance(runningOn("br1"))
			},
			want: []string{"network br1: is created on all members"},
		},
		"a new bridge in a subnet of the cluster": {
			prepare: func(cluster, server *world) {
				cluster.bridge("theirs", config{"ipv4.address": "10.3.0.1/16"})
				server.bridge("br1", config{"ipv4.address": "10.3.7.1/24"})
			},
			conflicts: 1, want: []string{`10.3.7.0/24 overlaps with the cluster's network "theirs"`},
		},
		"another subnet with running instances gets a free name": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				cluster.bridge("br2", config{"ipv4.address": "10.4.0.1/24"})
				cluster.project("wiki", config{"features.profiles": "true", "restricted": "true", networksKey: "br3"})
				server.instance(runningOn("br1"))
			},
			want: []string{`network br1: keeps its subnet, and is created on all members as "br4"`},
		},
		"a namesake that is an overlay, with the longest name": {
			prepare: func(cluster, server *world) {
				cluster.bridge("fifteen-letters", config{"ipv4.address": "10.2.0.1/24", "bridge.mode": "overlay"})
				server.bridge("fifteen-letters", config{"ipv4.address": "10.3.0.1/24"})
				server.instance(runningOn("fifteen-letters"))
			},
			req: Request{Suggest: true}, want: []string{`created on all members as "fifteen-letter1"`},
		},
		"allow_restart merges another subnet": {
			prepare: func(cluster, server *world) { otherSubnet(cluster, server); server.instance(runningOn("br1")) },
			req:     Request{AllowRestart: true}, restarts: 1, want: []string{"takes the cluster's subnet 10.2.0.0/24; web restarts"},
		},
		"a macvlan NIC cannot follow a rename": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				server.instance(state.Instance{Name: "web", Running: true, Devices: devices{
					"eth0": {"type": "nic", "nictype": "macvlan", "parent": "br1"},
				}})
			},
			conflicts: 1, restarts: 1, want: []string{`as "br2"; web restarts`},
		},
		"a requested merge of another subnet needs allow_restart": {
			prepare:   func(cluster, server *world) { otherSubnet(cluster, server); server.instance(runningOn("br1")) },
			req:       Request{Rename: rename("network", "br1", "br1")},
			conflicts: 1, restarts: 1, want: []string{"takes the cluster's subnet 10.2.0.0/24; web restarts", "allow_restart: true"},
		},
		"another subnet with stopped instances": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				server.instance(state.Instance{Name: "web", Devices: devices{"eth0": nicOn("br1")}})
			},
			want: []string{"takes the cluster's subnet 10.2.0.0/24"},
		},
		"a renamed bridge keeps its subnet": {
			prepare: func(cluster, server *world) { otherSubnet(cluster, server); server.instance(runningOn("br1")) },
			req:     Request{Rename: rename("network", "br1", "old")},
			want:    []string{`keeps its subnet, and is created on all members as "old"`},
		},
		"addresses outside the cluster's subnet": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				server.instance(state.Instance{Name: "web", Devices: devices{"eth0": {"type": "nic", "network": "br1", "ipv4.address": "10.3.0.9"}}})
				server.forward("br1", "198.51.100.1", "10.3.0.9")
			},
			conflicts: 2, want: []string{`the address 10.3.0.9 of its device "eth0" is outside`, "incus network forward delete br1 198.51.100.1"},
		},
		"a bridge would lose its ACL": {
			prepare: func(cluster, server *world) {
				server.acl("closed", "192.0.2.1")
				cluster.bridge("br1", config{"ipv4.address": "10.3.0.1/24"})
				server.bridge("br1", config{"ipv4.address": "10.3.0.1/24", "security.acls": "closed"})
			},
			conflicts: 1, want: []string{`differs from the cluster's network "br1" in security.acls`},
		},
		"a macvlan network that the cluster lacks": {
			prepare:   func(_, server *world) { server.macvlan("lan", nil) },
			conflicts: 1, want: []string{"incus network create lan --type macvlan"},
		},
		"a macvlan network of both": {
			prepare: func(cluster, server *world) {
				cluster.macvlan("lan", nil)
				server.macvlan("lan", nil)
				server.instance(runningOn("lan"))
			},
			want: []string{"network lan: becomes this member's part"},
		},
		"a macvlan network on another VLAN": {
			prepare:   func(cluster, server *world) { cluster.macvlan("lan", config{"vlan": "7"}); server.macvlan("lan", nil) },
			conflicts: 1, want: []string{"in vlan"},
		},
		"different profiles, with a taken suffix": {
			prepare: func(cluster, server *world) {
				cluster.profile("default", "big", config{"limits.cpu": "8"}, nil)
				cluster.profile("default", "big-server3", config{"limits.cpu": "6"}, nil)
				server.profile("default", "big", config{"limits.cpu": "4"}, nil)
			},
			want: []string{`profile big: differs from the cluster's, and is imported as "big-server3-2"`},
		},
		"a renamed address set renames the ACLs that name it, also in a cycle": {
			prepare: func(cluster, server *world) {
				cluster.addressSet("office", "192.0.2.1")
				server.addressSet("office", "192.0.2.2")
				for _, w := range []*world{cluster, server} {
					w.acl("b", "$office")
					w.acl("a", "b")
					w.acl("b", "$office,a")
				}
			},
			want: []string{`office: differs`, `acl a: differs`, `acl b: differs`},
		},
		"projects with other features": {
			prepare: func(cluster, server *world) {
				cluster.project("team", config{"features.profiles": "true"})
				server.project("team", nil)
			},
			conflicts: 1, want: []string{"in features.profiles", "{entity: project, name: team, new_name: team-server3}"},
		},
		"the limits of a merged project, which is open to a tenant": {
			prepare: func(cluster, server *world) {
				cluster.project("team", config{"limits.instances": "1"})
				cluster.do(state.KindCertificateAdd, state.CertificateAdd{Certificate: state.Certificate{
					Fingerprint: strings.Repeat("c", 64), Name: "tenant", Type: api.CertificateClient, Restricted: true, Projects: []string{"team"}, PEM: "pem",
				}})
				server.project("team", nil)
				server.instance(state.Instance{Project: "team", Name: "a"})
				server.instance(state.Instance{Project: "team", Name: "b"})
			},
			conflicts: 1, want: []string{`instance "b" in project "team": Reached maximum`, "is open to 1 restricted client"},
		},
		"a script renames no instance by itself": {
			prepare: func(cluster, server *world) {
				cluster.instance(state.Instance{Name: "web"})
				server.instance(state.Instance{Name: "web"})
			},
			conflicts: 1, want: []string{"{entity: instance, name: web, new_name: web-server3}"},
		},
		"a dialogue renames an instance": {
			prepare: func(cluster, server *world) {
				cluster.instance(state.Instance{Name: "web"})
				server.instance(state.Instance{Name: "web", Running: true})
				server.instance(state.Instance{Name: "web-server3"})
			},
			req: Request{Suggest: true}, restarts: 1, want: []string{`the name is taken; renamed to "web-server3-2", and restarts`},
		},
		"a clone": {
			prepare: func(cluster, server *world) {
				cluster.instance(state.Instance{ID: "same", Name: "web"})
				server.instance(state.Instance{ID: "same", Name: "web"})
			},
			req: Request{Suggest: true}, conflicts: 1, want: []string{"is a clone of a member"},
		},
		"a mounted volume is not renamed": {
			prepare: func(_, server *world) {
				server.volume("default", "local", "data")
				server.instance(state.Instance{Name: "db", Running: true, Devices: devices{"data": diskOf("local", "data")}})
			},
			req: Request{Rename: rename("volume", "data", "db")}, conflicts: 1, want: []string{"stop db first"},
		},
		"the cluster's alias wins": {
			prepare: func(cluster, server *world) { cluster.image("a", "debian"); server.image("b", "debian", "default") },
			want:    []string{"alias debian: stays with the cluster's image"},
		},
		"a taken listen address": {
			prepare: func(cluster, server *world) {
				cluster.forward("br0", "198.51.100.1", "10.1.0.5")
				server.forward("br0", "198.51.100.1", "10.1.0.5")
			},
			conflicts: 1, want: []string{"has a forward with that listen address"},
		},
		"a repository that the cluster lacks": {
			prepare: func(_, server *world) {
				server.instance(state.Instance{Name: "web", Config: config{"backups.repository": "offsite"}})
			},
			want: []string{`The backups of the instance "web" stop`},
		},
		"a team follows its pool, and keeps the snapshots that it may no longer take": {
			prepare: func(cluster, server *world) {
				cluster.pool("fast", "btrfs", nil)
				server.pool("mine", "btrfs", nil)
				server.project("team", config{"features.profiles": "true"})
				server.profile("team", "default", nil, devices{"root": rootOn("mine")})
				server.snapshot(server.instance(state.Instance{Project: "team", Name: "web"}), "old")
				team, _ := server.view().Project("team")
				server.do(state.KindProjectUpdate, state.ProjectUpdate{Expect: team.Hash(), Project: state.Project{
					Name: "team", Config: config{"features.profiles": "true", "restricted": "true", "restricted.storage-pools.access": "mine"},
				}})
			},
			req: Request{Suggest: true}, want: []string{`the cluster's pool "fast"`},
		},
		"an ACL on one NIC, with former addresses": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				server.acl("web", "10.3.0.0/25")
				server.instance(state.Instance{Name: "web", Devices: devices{"eth0": {"type": "nic", "network": "br1", "security.acls": "web"}}})
			},
			want: []string{"privacy addresses in the cluster's containers", `update them after the join in: acl "web"`},
		},
		"a forward to an address that an overlay gives to another instance": {
			prepare: func(cluster, server *world) {
				cluster.bridge("net", config{"ipv4.address": "10.5.0.1/24", "bridge.mode": "overlay"})
				server.bridge("net", config{"ipv4.address": "10.5.0.1/24", "bridge.mode": "overlay", "ipv4.dhcp.ranges": "10.5.0.7-10.5.0.8"})
				for _, last := range []string{"7", "8"} {
					cluster.instance(state.Instance{Name: "c" + last, Devices: devices{"eth0": {"type": "nic", "network": "net", "ipv4.address": "10.5.0." + last}}})
				}
				id := server.instance(state.Instance{Name: "web", Devices: devices{"eth0": nicOn("net")}})
				server.forward("net", "198.51.100.1", server.view().OverlayAddresses(id)["eth0"][0])
			},
			conflicts: 1, want: []string{"does not keep that address"},
		},
		"a taken name of a running instance needs both remedies": {
			prepare: func(cluster, server *world) {
				cluster.instance(state.Instance{Name: "web"})
				server.instance(state.Instance{Name: "web", Running: true})
			},
			conflicts: 2, restarts: 1, want: []string{"new_name: web-server3", "allow_restart: true"},
		},
		"proxy devices in a subnet that is given up": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				for name, listen := range map[string]string{"gateway": "10.3.0.1", "any": "0.0.0.0"} {
					server.instance(state.Instance{Name: name, Devices: devices{"p": {"type": "proxy", "listen": "tcp:" + listen + ":80", "connect": "tcp:127.0.0.1:80"}}})
				}
			},
			conflicts: 1, want: []string{`instance "gateway": its device "p" has the address 10.3.0.1`},
		},
		"a renamed team does not share the network of its namesake": {
			prepare: func(cluster, server *world) {
				for _, w := range []*world{cluster, server} {
					w.bridge("shopnet", config{"ipv4.address": "10.7.0.1/24", "security.isolated": "true"})
					w.project("shop", config{"features.profiles": "true", "restricted": "true", "restricted.networks.access": "shopnet"})
				}
			},
			req: Request{Rename: rename("project", "shop", "shop2")}, conflicts: 1, want: []string{"{entity: network, name: shopnet"},
		},
		"a tenant's isolated network is not shared with the default project": {
			prepare: func(cluster, server *world) {
				for _, w := range []*world{cluster, server} {
					w.bridge("private", config{"ipv4.address": "10.7.0.1/24", "security.isolated": "true"})
				}
				cluster.project("acme", config{"features.profiles": "true", "restricted": "true", "restricted.networks.access": "private"})
				server.instance(state.Instance{Name: "payroll", Devices: devices{"eth0": {"type": "nic", "network": "private"}}})
			},
			conflicts: 1, want: []string{`isolated network "private"`},
		},
		"an isolated network that a tenant of the cluster lists": {
			prepare: func(cluster, server *world) {
				server.bridge("blognet", config{"ipv4.address": "10.7.0.1/24", "security.isolated": "true"})
				cluster.project("wiki", config{"features.profiles": "true", "restricted": "true", "restricted.networks.access": "blognet"})
			},
			conflicts: 1, want: []string{`project "wiki" would gain access`},
		},
		"a NIC that the cluster's keys break": {
			prepare: func(cluster, server *world) {
				cluster.bridge("br1", config{"ipv6.address": "fd42::1/64", "ipv6.dhcp.stateful": "true"})
				server.bridge("br1", config{"ipv6.address": "fd42::1/64"})
				server.instance(state.Instance{Name: "web", Devices: devices{"eth0": {"type": "nic", "network": "br1", "security.ipv6_filtering": "true"}}})
			},
			conflicts: 1, want: []string{`instance "web": its device "eth0" would not work`},
		},
		"keys that name an address in a subnet that is given up": {
			prepare: func(cluster, server *world) {
				otherSubnet(cluster, server)
				server.instance(state.Instance{Name: "aaa", Config: config{"environment.DB": "110.3.0.9"}})
				server.instance(state.Instance{Name: "app", Config: config{"environment.DB": "postgres://u@10.3.0.9:5432/db"}})
			},
			want: []string{`after the join in: instance "app"`},
		},
		"bad renames": {
			prepare: func(_, server *world) {
				server.instance(state.Instance{Name: "a"})
				server.instance(state.Instance{Name: "b"})
				server.pool("other", "dir", nil)
			},
			req: Request{Rename: slices.Concat(
				rename("thing", "a", "x"), rename("instance", "missing", "x"), rename("instance", "b", "no/name"), rename("project", "default", "x"),
				rename("pool", "other", "local"), rename("instance", "a", "b"), rename("instance", "a", "c"),
			)},
			conflicts: 7,
			want: []string{
				"unknown entity", `has no instance "missing"`, "invalid new_name", "default project cannot", "cannot get the name",
				"two entries", "would have the same name",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, server := newPair(t)
			c.prepare(cluster, server)
			plan := planFor(server.inventory(), cluster, c.req)
			got := summary(plan)
			if len(plan.Conflicts) != c.conflicts || plan.Restarts != c.restarts {
				t.Errorf("%d conflicts and %d restarts:\n%s", len(plan.Conflicts), plan.Restarts, got)
			}
			for _, want := range c.want {
				if !strings.Contains(got, want) {
					t.Errorf("the plan lacks %q:\n%s", want, got)
				}
			}
			merged(t, cluster, plan)
		})
	}
}

func TestBridgeCapturesNoSubnetOfTheOtherSide(t *testing.T) {
	for name, c := range map[string]struct {
		keys   config
		unused bool
		// conflict is the subnet that the plan refuses if all probes succeed, and warning the one that it names if none does.
		conflict, warning string
	}{
		"NAT":    {keys: config{"ipv4.nat": "true"}, conflict: "10.66.0.0/24"},
		"no NAT": {conflict: "10.66.0.0/24", warning: "10.66.0.0/24"},
		"IPv6": {
			keys: config{"ipv4.nat": "true", "ipv6.address": "2001:db8::1/64"}, conflict: "2001:db8::/64", warning: "2001:db8::/64",
		},
		"further routes": {
			keys: config{"ipv4.nat": "true", "ipv4.routes": "198.51.100.0/28"}, conflict: "10.66.0.0/24", warning: "198.51.100.0/28",
		},
		"unused":        {unused: true},
		"not forwarded": {keys: config{"ipv4.routing": "false"}},
		"overlay":       {keys: config{"bridge.mode": "overlay"}},
	} {
		for _, side := range []string{"server", "cluster", "both"} {
			cluster, server := newPair(t)
			server.instance(state.Instance{Name: "app"})
			for _, w := range map[string][]*world{"server": {server}, "cluster": {cluster}, "both": {server, cluster}}[side] {
				w.bridge("srvbr0", collect.Merge(config{"ipv4.address": "10.66.0.1/24"}, c.keys))
				if !c.unused {
					w.instance(state.Instance{Name: "db-" + w.member, Devices: devices{"eth0": nicOn("srvbr0")}})
				}
			}
			dropped := cmp.Or(c.conflict, c.warning)
			for probe, want := range map[string]string{"answered": c.conflict, "unroutable": c.warning, "dropped": dropped} {
				isRouted := probe == "answered"
				plan := planFor(server.inventory(), cluster, Request{})
				exposures, reached := slices.Concat(plan.Exported, plan.Received), network.ProbeResults{}
				for _, gateway := range exposures.Gateways() {
					if probe != "dropped" {
						reached[gateway] = isRouted
					}
				}
				exposures.Judge(&plan.JoinPlan, side, map[string]network.ProbeResults{"server1": reached})
				got, isNamed := summary(plan), want != "" && side != "both"
				hasRemedy := strings.Contains(got, "The subnet "+want) && strings.Contains(got, "srvbr0 bridge.mode=overlay")
				if isNamed != hasRemedy || (isNamed && isRouted) != (len(plan.Conflicts) > 0) {
					t.Errorf("%s on %s, probe %s:\n%s", name, side, probe, got)
				}
			}
		}
	}
}

func TestBridgeOfTheClusterCapturesNoRouteOfTheServer(t *testing.T) {
	for route, isCaptured := range map[string]bool{
		"10.2.0.0/24 eth0": true, "10.2.0.0/15 vpn0": true, "10.2.0.7/32 eth0": false,
		"10.3.0.0/24 br1": false, "10.1.0.0/16 eth0": false,
	} {
		cluster, server := newPair(t)
		otherSubnet(cluster, server)
		server.instance(runningOn("br1"))
		own := server.inventory()
		to, link, _ := strings.Cut(route, " ")
		own.Routes = []network.Route{{To: netip.MustParsePrefix(to), Link: link}}
		got := summary(planFor(own, cluster, Request{}))
		if strings.Contains(got, "would take over this server's route to "+to) != isCaptured {
			t.Errorf("%s:\n%s", route, got)
		}
	}
}

func TestRunningContainersNeedTheirAddressesOnAnOverlay(t *testing.T) {
	cluster, server := newPair(t)
	cluster.bridge("net", config{"ipv4.address": "10.5.0.1/24", "bridge.mode": "overlay"})
	server.bridge("net", config{"ipv4.address": "10.5.0.1/24"})
	cluster.instance(state.Instance{Name: "theirs", Devices: devices{"eth0": {"type": "nic", "network": "net", "ipv4.address": "10.5.0.7"}}})
	leases := map[string]string{}
	for name, running := range map[string]bool{"kept": true, "stopped": false, "displaced": false, "colliding": true} {
		id := server.instance(state.Instance{Name: name, Running: running, Devices: devices{"eth0": nicOn("net")}})
		leases[id] = map[string]string{"kept": "10.5.0.8", "stopped": "10.5.0.9", "displaced": "10.5.0.7", "colliding": "10.5.0.7"}[name]
	}
	own := server.inventory()
	for id, address := range leases {
		own.Addresses[id] = map[string][]string{"eth0": {address}}
	}
	plan := planFor(own, cluster, Request{})
	if got := summary(plan); len(plan.Conflicts) != 1 || !strings.Contains(got, `instance "colliding": its address 10.5.0.7 is taken`) ||
		!strings.Contains(got, "instance displaced: gets another address") {
		t.Fatalf("the plan is:\n%s", got)
	}
	after := merged(t, cluster, plan)
	for name, keeps := range map[string]bool{"kept": true, "stopped": true, "displaced": false} {
		id := server.id("default", name)
		if e, _ := after.EndpointOf(id, "eth0"); (e.IPv4 == leases[id]) != keeps || e.IPv4 == "" {
			t.Errorf("%s has %q after a lease of %s", name, e.IPv4, leases[id])
		}
	}
}

func TestImportRefusesAnInstanceWhoseSharedProfileHasChanged(t *testing.T) {
	cluster, server := newPair(t)
	server.instance(state.Instance{Name: "web"})
	plan := planFor(server.inventory(), cluster, Request{})
	cluster.profile("default", "default", config{"security.privileged": "true"}, devices{"root": rootOn("local"), "eth0": nicOn("br0")})
	r, err := cluster.view().RehearseJoin(newMember, "server3", "192.0.2.3:8443")
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Import(plan.Steps[len(plan.Steps)-1].Import); err == nil || !strings.Contains(err.Error(), "would change its configuration") {
		t.Errorf("the import: %v", err)
	}
}

func TestClosedProjectIsNotImportedIntoAClusterThatWouldOpenIt(t *testing.T) {
	const conflict = "neither close its network"
	closed := config{"restricted": "true", "features.profiles": "true"}
	open := config{"restricted": "true", "features.profiles": "true", networksKey: "br0", state.FilteringKey: "false"}
	for _, c := range []struct {
		version int
		keys    config
		refused bool
	}{{5, closed, true}, {5, open, false}, {6, closed, false}} {
		server := newWorld(t, "own")
		server.project("shop", c.keys)
		if got := summary(planFor(server.inventory(), newWorldAt(t, "theirs", c.version), Request{})); strings.Contains(got, conflict) != c.refused {
			t.Errorf("format %d, keys %v:\n%s", c.version, c.keys, got)
		}
	}
}

func TestImportHasNoFieldsThatAnOlderClusterCannotDecode(t *testing.T) {
	for version, hasFields := range map[int]bool{5: false, 6: true} {
		server := newWorld(t, "own")
		id := server.instance(state.Instance{Name: "web", Config: config{"raw.apparmor": "deny mount,"}})
		server.do(state.KindInstancePower, state.InstancePower{ID: id, Running: true, Event: "started"})
		plan := planFor(server.inventory(), newWorldAt(t, "theirs", version), Request{})
		if len(plan.Conflicts) > 0 {
			t.Fatalf("format %d:\n%s", version, summary(plan))
		}
		row := plan.Steps[len(plan.Steps)-1].Import.Instance.Row
		if (row.TestedKeys != "") != hasFields || (row.StartedWith != nil) != hasFields {
			t.Errorf("format %d: the row is %+v", version, row)
		}
	}
}

func TestRouteStaysDeclaredRedundantOnlyIfTheClusterKnowsThat(t *testing.T) {
	for version, isKept := range map[int]bool{5: false, 6: true} {
		server := newWorld(t, "own")
		server.bridge("net", config{"ipv4.address": "10.5.0.1/24", "bridge.mode": "overlay"})
		server.do(state.KindForwardCreate, state.ForwardCreate{Forward: state.Forward{
			ForwardKey: state.ForwardKey{NetworkID: server.id(state.EntityNetwork, "default", "", "net"), Listen: "198.51.100.1"},
			Config:     config{api.ForwardRedundantRouteKey: "true"},
		}})
		plan := planFor(server.inventory(), newWorldAt(t, "theirs", version), Request{})
		if len(plan.Conflicts) > 0 {
			t.Fatalf("format %d:\n%s", version, summary(plan))
		}
		if f := plan.Steps[len(plan.Steps)-1].Import.Forward; (len(f.Config) > 0) != isKept {
			t.Errorf("format %d: the row is %+v", version, f)
		}
	}
}
