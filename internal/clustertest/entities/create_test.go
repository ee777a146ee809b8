package entities_test

import (
	"errors"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

//test:quick
func TestOneRequestCreatesANetworkOnAllMembersOrOnNone(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		all := c.Servers()
		post := api.NetworksPost{Name: "br0", NetworkPut: api.NetworkPut{Config: api.ConfigMap{"user.a": "b"}}}
		fix := fixture.FailAction(all[2], "create", "network br0", fixture.ErrDiskFull)
		err := all[1].Client().CreateNetwork(c.Context(), post)
		if !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), all[2].Host) ||
			!strings.Contains(api.AsError(err).Hint, "rolled back") {
			t.Fatalf("with a member that fails: %v", err)
		}
		if _, _, err := all[1].Client().Network(c.Context(), "br0"); !errors.Is(err, api.NotFound) {
			t.Errorf("after the rollback: %v", err)
		}
		for _, s := range all {
			if _, ok := s.Hardware.Has("network br0"); ok {
				t.Errorf("%s has the network after the rollback", s.Host)
			}
		}

		fix()
		if err := all[1].Client().CreateNetwork(c.Context(), post); err != nil {
			t.Fatal(err)
		}
		for _, s := range all {
			if _, ok := s.Hardware.Has("network br0"); !ok {
				t.Errorf("%s has no network after the repeated request", s.Host)
			}
		}
		fixture.RequireMentions(t, all[0].Client().CreateNetwork(c.Context(), post), "incus network set br0 KEY=VALUE")
		c.RequireConverged()
	})
}

func TestHintsOfARefusedCreationNameTheMissingStep(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		one, two := c.Servers()[0], c.Servers()[1]
		parent, mtu := api.ConfigMap{"parent": "eth0"}, api.ConfigMap{"mtu": "1400"}
		const first = `first run "incus network create up --type physical parent=VALUE --target MEMBER" for `
		for _, step := range []struct {
			target string
			config api.ConfigMap
			hint   string // "" for success
		}{
			{"", mtu, first + one.Host + ", " + two.Host + "; then repeat this command"},
			{"", parent, first + one.Host + ", " + two.Host + "; then repeat this command without parent"},
			{one.Host, mtu, "omit it here, and give it in the final command, which has no --target"},
			{one.Host, parent, ""},
			{"", mtu, first + two.Host + "; then repeat this command"},
			{two.Host, parent, ""},
			{"", parent, `the members have it already; change their values with "incus network set up parent=VALUE --target MEMBER"; ` +
				"then repeat this command without parent"},
			{"", mtu, ""},
		} {
			post := api.NetworksPost{Name: "up", Type: "physical", NetworkPut: api.NetworkPut{Config: step.config}}
			err := one.Client().WithTarget(step.target).CreateNetwork(c.Context(), post)
			if (err == nil) != (step.hint == "") || err != nil && api.AsError(err).Hint != step.hint {
				t.Fatalf("%+v: %#v", step, err)
			}
		}
	})
}
