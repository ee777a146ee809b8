package daemon

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/server/listen/listentest"
)

const ownKey, ownAddress, sharedKey = config.CoreAddress, "10.0.0.1:8443", "user.x"

// both changes one key of this server and one of the cluster.
func both() map[string]string { return map[string]string{ownKey: ownAddress, sharedKey: "1"} }

// startOn starts a daemon on m. Its store calls reach when it is about to append an entry.
func startOn(t *testing.T, m *listentest.Machine, failpoint func(d *Daemon) error) *Daemon {
	t.Helper()
	cfg := testConfig(t)
	cfg.Listen = m.Listen
	var started atomic.Pointer[Daemon]
	cfg.Failpoint = func(point string) error {
		if d := started.Load(); point == raftstore.PointAppend && d != nil {
			return failpoint(d)
		}
		return nil
	}
	d, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Stop(context.Background()) })
	started.Store(d)
	return d
}

func (d *Daemon) shared(t *testing.T) string {
	t.Helper()
	view, err := d.current.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return view.Config()[sharedKey]
}

func TestSettingsThatCannotBeNotedHereChangeNothing(t *testing.T) {
	m := listentest.NewMachine()
	d := startOn(t, m, func(*Daemon) error { return nil })
	d.local.Close() // the disk does not accept writes any more
	if err := d.settings.Update(t.Context(), both(), false, nil, nil); err == nil {
		t.Fatal("it was acknowledged")
	}
	if got := d.shared(t); got != "" {
		t.Errorf("the cluster's part stands: %q", got)
	}
	if got := m.Addresses(); len(got) > 0 {
		t.Errorf("it listens on %v", got)
	}
}

func TestSettingsThatTheClusterRefusesChangeNothingHere(t *testing.T) {
	m := listentest.NewMachine()
	d := startOn(t, m, func(*Daemon) error { return nil })
	meanwhile := func(map[string]string) error { // another change between the decision and the commit
		return d.settings.Update(t.Context(), map[string]string{"user.y": "1"}, false, nil, nil)
	}
	if err := d.settings.Update(t.Context(), both(), false, meanwhile, nil); err == nil {
		t.Fatal("what was judged is not there any more, and it was acknowledged")
	}
	if got, ok := d.local.Config()[ownKey]; ok || len(m.Addresses()) > 0 {
		t.Errorf("%s is %q, and it listens on %v", ownKey, got, m.Addresses())
	}
}

// When a server starts over or joins, its listeners must follow the configuration, too.
func TestListenersFollowAChangeWhileTheReplicaIsChanged(t *testing.T) {
	m := listentest.NewMachine()
	d := startOn(t, m, func(d *Daemon) error { d.listeners.Reconcile(); return nil })
	if err := d.settings.Update(t.Context(), both(), false, nil, nil); err != nil {
		t.Fatal(err)
	}
	if got := m.Addresses(); !slices.Equal(got, []string{ownAddress}) || d.shared(t) != "1" {
		t.Errorf("it listens on %v", got)
	}
}

func TestTheMetricsListenerFollowsItsKey(t *testing.T) {
	m := listentest.NewMachine()
	if _, err := m.Listen("tcp", "10.0.0.1:9999"); err != nil {
		t.Fatal(err)
	}
	d := startOn(t, m, func(*Daemon) error { return nil })
	for _, tt := range []struct {
		metrics, https string
		want           api.Reason
		listens        []string
	}{
		{"10.0.0.1", "", "", []string{"10.0.0.1:9100"}},
		{"10.0.0.1:9101", ownAddress, "", []string{ownAddress, "10.0.0.1:9101"}},
		{"10.0.0.1:9999", "10.0.0.1:8444", api.AddressInUse, []string{ownAddress, "10.0.0.1:9101"}},
		{ownAddress, ownAddress, api.AddressInUse, []string{ownAddress, "10.0.0.1:9101"}},
		{"", ownAddress, "", []string{ownAddress}},
	} {
		err := d.settings.Update(t.Context(), map[string]string{config.MetricsAddress: tt.metrics, config.CoreAddress: tt.https}, false, nil, nil)
		if tt.want == "" && err != nil || tt.want != "" && !errors.Is(err, tt.want) {
			t.Errorf("%q: %v", tt.metrics, err)
		}
		got := slices.DeleteFunc(m.Addresses(), func(a string) bool { return a == "10.0.0.1:9999" })
		if !slices.Equal(got, tt.listens) {
			t.Errorf("%q: it listens on %v", tt.metrics, got)
		}
	}
}

// Some systems apply a file with the member's address at every start, and that file often has no port.
func TestMemberTakesItsOwnAddressWithoutThePort(t *testing.T) {
	d, err := Start(testConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	defer d.Stop(context.Background())
	set := func(address string) error {
		return d.settings.Update(t.Context(), map[string]string{config.ClusterAddress: address}, false, nil, nil)
	}
	if err := set("10.0.0.1"); err != nil {
		t.Fatal(err)
	}
	if err := d.lifecycle.Bootstrap(t.Context(), "node1", nil, func(string) {}); err != nil {
		t.Fatal(err)
	}
	for address, same := range map[string]bool{"10.0.0.1": true, "10.0.0.1:8443": true, "10.0.0.1:9443": false, "10.0.0.2": false, "": false} {
		if err := set(address); (err == nil) != same {
			t.Errorf("%q: %v", address, err)
		}
	}
	if got := d.local.Config()[config.ClusterAddress]; got != "10.0.0.1:8443" {
		t.Errorf("it is %q", got)
	}
}
