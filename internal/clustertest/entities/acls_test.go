package entities_test

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

func TestACLIsEitherAttachedOrDeletedByRacingRequests(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		servers := c.Servers()
		fixture.MustCreateNetwork(t, servers[0], "br0")
		servers[2].Kill()
		var kept []string
		for n := range 6 {
			name := fmt.Sprint("acl", n)
			c.Eventually("the ACL is created", func() error {
				return servers[0].Do(c.Context(), "POST", "/1.0/network-acls", api.NetworkACLPost{Name: name}, nil)
			})
			profile := api.ProfilesPost{Name: name}
			profile.Devices = map[string]api.ConfigMap{"eth0": {"type": "nic", "network": "br0", "security.acls": name}}
			var attachErr, deleteErr error
			var both sync.WaitGroup
			both.Go(func() { attachErr = servers[n%2].Do(c.Context(), "POST", "/1.0/profiles", profile, nil) })
			both.Go(func() { deleteErr = servers[1-n%2].Do(c.Context(), "DELETE", "/1.0/network-acls/"+name, nil, nil) })
			both.Wait()
			if (attachErr == nil) == (deleteErr == nil) {
				t.Fatalf("attaching gives %v, and deleting %v", attachErr, deleteErr)
			}
			if attachErr == nil {
				kept = append(kept, "/1.0/network-acls/"+name)
			}
		}
		servers[2].MustStart()
		c.Eventually("the member that was down has the ACLs", func() error {
			var urls []string
			if err := servers[2].Do(c.Context(), "GET", "/1.0/network-acls", nil, &urls); err != nil || fmt.Sprint(urls) != fmt.Sprint(kept) {
				return fmt.Errorf("%q, %v; want %q", urls, err, kept)
			}
			return nil
		})
	})
}

func TestDoctorReportsTenantsUntilTheirNetworksAreIsolated(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		s := c.Servers()[0]
		must := func(method, path string, body any) {
			t.Helper()
			if err := s.Do(c.Context(), method, path, body, nil); err != nil {
				t.Fatalf("%s %s: %v", method, path, err)
			}
		}
		must("POST", "/1.0/storage-pools", map[string]any{"name": "local", "driver": "dir"})
		for n, team := range []string{"blue", "red"} {
			must("POST", "/1.0/networks", map[string]any{"name": team, "config": api.ConfigMap{"ipv4.address": fmt.Sprintf("10.%d.0.1/24", n+8)}})
			must("POST", "/1.0/projects", map[string]any{
				"name": team, "config": api.ConfigMap{"restricted": "true", "restricted.networks.access": team},
			})
			must("POST", "/1.0/instances?project="+team, map[string]any{
				"name": "a", "source": map[string]string{"type": "none"},
				"devices": map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "local"}},
			})
		}
		reports := func(want bool) func() error {
			return func() error {
				var d api.Diagnosis
				err := s.Do(c.Context(), "GET", "/internal/cluster/doctor", nil, &d)
				if err != nil || strings.Contains(fmt.Sprint(d.Findings), "route between the networks blue, red") != want {
					return fmt.Errorf("%+v, %v", d.Findings, err)
				}
				return nil
			}
		}
		c.Eventually("the tenants are reported", reports(true))
		if err := setNetwork(s, "red", "security.isolated", "true"); err != nil {
			t.Fatal(err)
		}
		c.Eventually("the finding is gone", reports(false))
	})
}

func TestLogOfAnACLSaysThatAMemberIsMissing(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		s := c.Servers()[0]
		if err := s.Do(c.Context(), "POST", "/1.0/network-acls", api.NetworkACLPost{Name: "web"}, nil); err != nil {
			t.Fatal(err)
		}
		c.Servers()[2].Kill()
		var warnings []string
		cl := s.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		defer cl.Close()
		if _, err := cl.NetworkACLLog(c.Context(), "web"); err != nil || !strings.Contains(fmt.Sprint(warnings), "m3 is not responding") {
			t.Errorf("the warnings are %q, and the error is %v", warnings, err)
		}
	})
}

func TestEachNICHasThePolicyOfItsOwnProjectProfilesAndDevices(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		s := c.Servers()[0]
		post := func(path string, body map[string]any) {
			t.Helper()
			if err := s.Do(c.Context(), "POST", path, body, nil); err != nil {
				t.Fatalf("%s: %v", path, err)
			}
		}
		type devices = map[string]api.ConfigMap
		nic := func(acl string) api.ConfigMap {
			return api.ConfigMap{"type": "nic", "network": "br0", "security.acls": acl}
		}
		post("/1.0/storage-pools", map[string]any{"name": "local", "driver": "dir"})
		post("/1.0/networks", map[string]any{"name": "br0", "config": api.ConfigMap{"dns.mode": "none"}})
		post("/1.0/projects", map[string]any{"name": "other"})
		for _, name := range []string{"a", "b", "c"} {
			post("/1.0/network-acls", map[string]any{"name": name})
		}
		root := api.ConfigMap{"type": "disk", "path": "/", "pool": "local"}
		post("/1.0/profiles", map[string]any{"name": "p", "devices": devices{"root": root, "eth0": nic("a")}})
		post("/1.0/profiles", map[string]any{"name": "q", "devices": devices{"eth0": nic("b")}})
		post("/1.0/profiles?project=other", map[string]any{"name": "p", "devices": devices{"root": root, "eth0": nic("c")}})

		want := map[string]string{}
		create := func(project, name, profiles string, own devices, acls string) {
			t.Helper()
			post("/1.0/instances?project="+project, map[string]any{
				"name": name, "source": map[string]string{"type": "none"}, "profiles": strings.Fields(profiles), "devices": own,
			})
			want[name] = acls
		}
		create("default", "plain", "p", nil, "map[eth0:[a]]")
		create("default", "added", "p", devices{"eth1": nic("c")}, "map[eth0:[a] eth1:[c]]")
		create("default", "overridden", "p", devices{"eth0": nic("b")}, "map[eth0:[b]]")
		create("default", "masked", "p", devices{"eth0": {"type": "none"}}, "map[]")
		create("default", "layered", "p q", nil, "map[eth0:[b]]")
		create("default", "reversed", "q p", nil, "map[eth0:[a]]")
		create("other", "foreign", "p", nil, "map[eth0:[c]]")

		c.Eventually("the host has the policies", func() error {
			got := map[string]string{}
			for _, i := range s.View().Instances("") {
				acls := map[string][]string{}
				for key, n := range s.Hardware.ACLs.Desired().Networks["br0"].NICs {
					if key.Container == i.ID {
						acls[key.Device] = n.Policy.ACLs
					}
				}
				got[i.Name] = fmt.Sprint(acls)
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("got %v, want %v", got, want)
			}
			return nil
		})
	})
}
