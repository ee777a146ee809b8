package audit

import (
	"context"
	"log/slog"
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
	if got := changedKeys(before, after); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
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
