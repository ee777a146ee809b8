package instances

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/host/runtime"
	"incusd/internal/raftstore"
	"incusd/internal/server/audit"
	"incusd/internal/state"
	"incusd/internal/workload/instances/instancestest"
)

// A hungRuntime has containers that run and cannot be killed.
type hungRuntime struct {
	Runtime
	hold func(name string) error
}

func (hungRuntime) State(string) (runtime.State, error) {
	return runtime.State{Status: api.Running, PID: 1}, nil
}

func (hungRuntime) Kill(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func (r hungRuntime) Hold(_ context.Context, name string) error { return r.hold(name) }
func (hungRuntime) Release(string) error                        { return nil }

func TestKillOfAHungContainerTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := controller.Env{Store: emptyStore{view: &raftstore.View{View: state.New().View()}}}
		s := newTestService(Config{Env: env, Records: instancestest.New(), Runtime: hungRuntime{}})
		err := s.runners.do(t.Context(), "a", opStop, func(r *runner) error {
			_, err := r.stop(t.Context(), api.Running, 0, stopOrder{cause: causeForced})
			return err
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("stop: %v", err)
		}
	})
}

func TestSlowFreezeDoesNotBlockCopiesOfOtherInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		frozen := make(chan struct{})
		s := newTestService(Config{Records: instancestest.New(), Runtime: hungRuntime{hold: func(name string) error {
			if name == "a" {
				<-frozen
			}
			return nil
		}}})
		copyOf := func(id string) {
			l, err := s.runners.readLock(t.Context(), id)
			if err == nil {
				err = l.freeze(t.Context())
				l.unlock()
			}
			if err != nil {
				t.Error(err)
			}
		}
		go copyOf("a")
		synctest.Wait()
		copyOf("b") // the bubble fails with a deadlock if this waits for a
		close(frozen)
	})
}

func TestRequestDuringAnotherOperation(t *testing.T) {
	errFirst := errors.New("result of the first")
	for _, c := range []struct {
		first, second string
		want          error // nil if the second one runs
	}{
		{opReconcile, opDelete, nil},
		{opAutostart, opStart, nil},
		{opStart, opStart, errFirst},
		{opDelete, opDelete, errFirst},
		{opUpdate, opUpdate, api.Conflict},
		{opStart, opDelete, api.Conflict},
	} {
		synctest.Test(t, func(t *testing.T) {
			runners, finish, second := newTestService(Config{Records: instancestest.New()}).runners, make(chan struct{}), make(chan error, 1)
			go runners.do(t.Context(), "a", c.first, func(*runner) error { <-finish; return errFirst })
			synctest.Wait()
			go func() { second <- runners.do(t.Context(), "a", c.second, func(*runner) error { return nil }) }()
			synctest.Wait()
			if refused := len(second) > 0; refused != (c.want == api.Conflict) {
				t.Errorf("%s during %s has returned at once: %v", c.second, c.first, refused)
			}
			close(finish)
			if err := <-second; !errors.Is(err, c.want) {
				t.Errorf("%s during %s: %v, want %v", c.second, c.first, err, c.want)
			}
		})
	}
}

// newTestService returns a Service without moves, leases and proxy devices.
func newTestService(cfg Config) *Service {
	cfg.Departures = instancestest.NoDepartures{}
	cfg.Leases = instancestest.NoLeases{}
	cfg.Proxies = instancestest.Proxies{}
	cfg.AttachAudit, cfg.Audit = func(*state.Command) {}, func(context.Context, api.AuditEntry, bool) {}
	cfg.BeginAudit = func(api.AuditEntry) *audit.Request { return nil }
	return NewService(NewContainers(cfg), nil)
}

// An emptyStore has no instances.
type emptyStore struct {
	controller.Store
	view *raftstore.View
}

func (emptyStore) ID() string                                               { return "m1" }
func (s emptyStore) Local() *raftstore.View                                 { return s.view }
func (s emptyStore) ReadOrOffline(context.Context) (*raftstore.View, error) { return s.view, nil }
func (s emptyStore) Read(context.Context) (*raftstore.View, error)          { return s.view, nil }

func TestContainerWithoutARowRunsUntilItIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine := instancestest.New()
		if err := machine.Start(t.Context(), runtime.Spec{Name: "a"}); err != nil {
			t.Fatal(err)
		}
		store := emptyStore{view: &raftstore.View{View: state.New().View()}}
		env := controller.Env{Store: store, Log: slog.New(slog.DiscardHandler)}
		s := newTestService(Config{Env: env, Runtime: machine, NICs: machine, Records: machine})
		go s.Run(t.Context())
		synctest.Wait()
		unknown, err := s.UnknownContainers(store.view.View)
		if err != nil || len(unknown) != 1 || len(machine.Running()) != 1 {
			t.Fatalf("unknown %v, running %v: %v", unknown, machine.Running(), err)
		}
		if err := s.Discard(t.Context(), unknown); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if names, _ := machine.Names(); len(names) > 0 || len(s.runners.byID) > 0 {
			t.Errorf("containers %v and runners %v are left", names, s.runners.byID)
		}
	})
}
