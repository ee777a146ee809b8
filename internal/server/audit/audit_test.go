package audit

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func TestOnlyKeysThatDifferAreNamed(t *testing.T) {
	before := api.InstancePut{
		Config:  api.ConfigMap{"user.same": "1", "user.gone": "1", "user.other": "1"},
		Devices: map[string]api.ConfigMap{"root": {"path": "/"}, "eth0": {"mtu": "1500"}},
	}
	after := api.InstancePut{
		Description: "new", Profiles: []string{},
		Config:  api.ConfigMap{"user.same": "1", "user.other": "2", "user.new": "1", "user.empty": ""},
		Devices: map[string]api.ConfigMap{"root": {"path": "/"}, "eth0": {"mtu": "9000"}},
	}
	want := []string{"description", "devices.eth0", "user.gone", "user.new", "user.other"}
	if got, _ := changes(before, after); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestFormerValuesOmitSecrets(t *testing.T) {
	before := api.InstancePut{
		Ephemeral: true, Profiles: []string{"default", "web"},
		Config:  api.ConfigMap{"limits.cpu": "2", "environment.TOKEN": "SECRET"},
		Devices: map[string]api.ConfigMap{"eth0": {"mtu": "1500", "user.note": "SECRET"}},
	}
	_, got := changes(before, api.InstancePut{Config: api.ConfigMap{"limits.memory": "1GiB"}})
	want := map[string]string{
		"ephemeral": "true", "profiles": "default,web", "limits.cpu": "2", "limits.memory": "", "devices.eth0": "mtu=1500 user.note=[redacted]",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

// The entries have no instance IDs, like those of an older release.
func TestNamesAreFollowedThroughRenamesAndDeletions(t *testing.T) {
	steps := []struct{ action, object, detail, result, want string }{
		{"create", "instances/b", "", api.AuditSuccess, "deleted"},
		{"delete", "instances/b", "", api.AuditSuccess, "deleted"},
		{"create", "instances/a", "", api.AuditSuccess, "instances/c"},
		{"create", "instances/a/snapshots/s", "", api.AuditSuccess, "instances/c/snapshots/s"},
		{"create", "instances/ab", "", api.AuditSuccess, ""},
		{"rename", "instances/a", "ab", api.AuditFailure, "instances/c"},
		{"rename", "instances/a", "b", api.AuditSuccess, "instances/c"},
		{"create", "instances/a", "", api.AuditSuccess, ""},
		{"delete", "instances/a/snapshots/s", "", api.AuditSuccess, "deleted"},
		{"rename", "instances/b", "c", api.AuditSuccess, "instances/c"},
		{"start", "instances/c", "", api.AuditSuccess, ""},
	}
	var record state.AuditRecord
	for n, s := range steps {
		record.Entries = append(record.Entries, api.AuditEntry{ID: fmt.Sprint(n), Action: s.action, Object: s.object, Detail: s.detail, Result: s.result})
	}
	record.Entries = append(record.Entries,
		api.AuditEntry{ID: "other", Action: "delete", Object: "instances/c", Project: "other", Result: api.AuditSuccess})
	cmd, err := state.NewCommand(state.KindAuditRecord, "", time.Now(), nil, record)
	if err != nil {
		t.Fatal(err)
	}
	tables := state.New()
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err == nil {
		_, _, err = tables.Apply(1, 1, entry)
	}
	if err != nil {
		t.Fatal(err)
	}
	for n, e := range Trace(tables.View(), 0)[:len(steps)] {
		got := e.LatestObject
		if e.Deleted {
			got += "deleted"
		}
		if got != steps[n].want {
			t.Errorf("%+v has become %q", steps[n], got)
		}
	}
}

// silentStore has a leader that never answers.
type silentStore struct {
	controller.Store
	tables *state.Store
}

func (s silentStore) Local() *raftstore.View {
	return &raftstore.View{View: s.tables.View(), Leader: "id1"}
}

func (silentStore) Propose(ctx context.Context, _ state.Command) (state.Result, error) {
	<-ctx.Done()
	return state.Result{}, ctx.Err()
}

func TestSilentClusterHoldsUpOneCallerAndLosesNoEntryUnseen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := New(controller.Env{Store: silentStore{tables: state.New()}, Now: time.Now, Log: slog.New(slog.NewTextHandler(&log, nil))})
		ctx, stop := context.WithCancel(t.Context())
		go r.Run(ctx)
		began := time.Now()
		for range maxWaiting {
			r.Begin(api.AuditEntry{User: "tenant", Restricted: true}).End(api.NoQuorum)
		}
		r.Begin(api.AuditEntry{User: "root"}).End("")
		if took := time.Since(began); took != writeTimeout {
			t.Errorf("the callers waited for %s", took)
		}
		if n := strings.Count(log.String(), "user=tenant"); n != maxWaiting/2 || strings.Contains(log.String(), "user=root") {
			t.Errorf("%d entries of the restricted client were given up, or that of the administrator", n)
		}
		stop()
		synctest.Wait()
		if n := strings.Count(log.String(), "missing in the audit log"); n != maxWaiting+1 || len(r.open) != 0 {
			t.Errorf("the daemon's log has %d entries, and %d requests are open", n, len(r.open))
		}
	})
}
