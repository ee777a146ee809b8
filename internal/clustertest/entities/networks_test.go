package entities_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/network"
)

func networkOf(t *testing.T, by *clustertest.Server, name string) api.Network {
	t.Helper()
	var n api.Network
	if err := by.Do(by.C.Context(), "GET", "/1.0/networks/"+name, nil, &n); err != nil {
		t.Fatalf("show network %s: %v", name, err)
	}
	return n
}

func setNetwork(by *clustertest.Server, name, key, value string) error {
	return by.Do(by.C.Context(), "PATCH", "/1.0/networks/"+name, api.NetworkPut{Config: api.ConfigMap{key: value}}, nil)
}

func TestNetworkThatLacksSomethingSaysSoAndCanBeChanged(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		s := c.Servers()[0]
		fixture.MustCreateNetwork(t, s, "br0")
		s.Kill()
		repair := fixture.FailAction(s, "start", "network br0", network.DegradedError{Reason: errors.New("no DHCP")})
		s.MustStart()
		c.Eventually("the flaw is shown and warned of", func() error {
			if n := networkOf(t, s, "br0"); n.Status != api.EntityCreated || !strings.Contains(n.Message, "no DHCP") {
				return fmt.Errorf("%+v", n)
			}
			var warnings []api.Warning
			if err := s.Do(c.Context(), "GET", "/1.0/warnings?recursion=1", nil, &warnings); err != nil ||
				!strings.Contains(fmt.Sprint(warnings), "no DHCP") {
				return fmt.Errorf("warnings: %+v, %v", warnings, err)
			}
			return nil
		})
		if err := setNetwork(s, "br0", "user.a", "b"); err != nil {
			t.Errorf("a change of it: %v", err)
		}
		repair()
		c.Eventually("all is well", func() error {
			if n := networkOf(t, s, "br0"); n.Message != "" || n.Config["user.a"] != "b" {
				return fmt.Errorf("%+v", n)
			}
			return nil
		})
	})
}

// TestRollbackWhileAMemberIsOfflineLeavesItsNetworkUsable has that member begin with a row
// that has moved on and says the same as before.
func TestRollbackWhileAMemberIsOfflineLeavesItsNetworkUsable(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		one, away := c.Servers()[0], c.Servers()[2]
		for _, s := range c.Servers() {
			if err := one.Do(c.Context(), "POST", "/1.0/networks?target="+s.Host, api.NetworksPost{Name: "br0"}, nil); err != nil {
				t.Fatal(err)
			}
		}
		fixture.MustCreateNetwork(t, one, "br0")
		away.Kill()
		away.Hardware.PowerCut()
		repair := fixture.FailAction(one, "update", "network br0", errors.New("no such option"))
		if err := setNetwork(one, "br0", "raw.dnsmasq", "no-such-option"); err == nil || !strings.Contains(err.Error(), "no such option") {
			t.Errorf("the change: %v", err)
		}
		repair()
		away.MustStart()
		c.Eventually("the network is up everywhere, as it was", func() error {
			n := networkOf(t, one, "br0")
			if _, changed := n.Config["raw.dnsmasq"]; changed || n.Status != api.EntityCreated {
				return fmt.Errorf("%+v", n)
			}
			if !away.Hardware.InUse("network br0") {
				return errors.New("it is down on the member that was away")
			}
			return nil
		})
	})
}

func TestChangeOfAnUnavailableNetworkReportsItsFailure(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		s := c.Servers()[0]
		fixture.MustCreateNetwork(t, s, "br0")
		s.Kill()
		s.Hardware.FailOn(func(string, string) error { return errors.New("nft fails") })
		s.MustStart()
		c.Eventually("the network is unavailable", func() error {
			if n := networkOf(t, s, "br0"); n.Status != api.EntityUnavailable {
				return fmt.Errorf("%+v", n)
			}
			return nil
		})
		for range 3 {
			if err := setNetwork(s, "br0", "dns.domain", "new"); !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), "nft fails") {
				t.Fatalf("while the host fails: %v", err)
			}
		}
		s.Hardware.FailOn(nil)
		if err := setNetwork(s, "br0", "dns.domain", "new"); err != nil {
			t.Fatal(err)
		}
		if config, _ := s.Hardware.Has("network br0"); config["dns.domain"] != "new" {
			t.Errorf("the host has %v", config)
		}
	})
}
