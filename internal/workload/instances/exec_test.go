package instances

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/instancestest"
)

// A slowEntry takes a second to start a command, and fails if the container is frozen at either end of that.
type slowEntry struct{ *instancestest.Host }

func (r slowEntry) Exec(_ context.Context, name string, _ runtime.Command) (*runtime.Process, error) {
	before, _ := r.State(name)
	time.Sleep(time.Second) // virtual
	if after, _ := r.State(name); before.Status != api.Running || after.Status != api.Running {
		return nil, errors.New("the container is frozen")
	}
	return nil, nil
}

func withRunningContainer(t *testing.T, test func(t *testing.T, s *Service, machine *instancestest.Host, exec func() error)) {
	synctest.Test(t, func(t *testing.T) {
		machine := instancestest.New()
		if err := machine.Start(t.Context(), runtime.Spec{Name: "a"}); err != nil {
			t.Fatal(err)
		}
		s := newTestService(Config{Records: machine, Runtime: slowEntry{machine}})
		test(t, s, machine, func() error {
			_, err := s.Exec.Start(t.Context(), &state.Instance{ID: "a", Name: "db"}, runtime.Command{})
			return err
		})
	})
}

func TestCommandsAndFreezesWaitForEachOther(t *testing.T) {
	withRunningContainer(t, func(t *testing.T, s *Service, _ *instancestest.Host, exec func() error) {
		const commands = 40
		results := make(chan error, commands)
		for n := range commands { // they overlap, so a freeze must not wait for a moment without any
			time.AfterFunc(time.Duration(n)*300*time.Millisecond, func() { results <- exec() })
		}
		for _, freeze := range []time.Duration{0, time.Second, 2 * time.Minute} {
			time.Sleep(500 * time.Millisecond)
			begun := time.Now()
			resume, err := s.Quiesce(t.Context(), "a")
			if err != nil || time.Since(begun) > time.Second {
				t.Fatalf("the freeze has begun after %v: %v", time.Since(begun), err)
			}
			if err := s.Exec.checkRunning(&state.Instance{ID: "a"}); err != nil {
				t.Errorf("a request during the freeze: %v", err)
			}
			time.Sleep(freeze)
			resume()
		}
		for range commands {
			if err := <-results; err != nil {
				t.Error(err)
			}
		}
	})
}

func TestCommandInAPausedContainerFailsAtOnce(t *testing.T) {
	withRunningContainer(t, func(t *testing.T, s *Service, machine *instancestest.Host, exec func() error) {
		err := machine.Freeze(t.Context(), "a")
		resume, quiesceErr := s.Quiesce(t.Context(), "a")
		if err := errors.Join(err, quiesceErr); err != nil {
			t.Fatal(err)
		}
		defer resume()
		begun := time.Now()
		if err := exec(); err == nil || !strings.Contains(err.Error(), "Instance is frozen") || time.Since(begun) > 0 {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}

func TestWaitForAThawEnds(t *testing.T) {
	withRunningContainer(t, func(t *testing.T, _ *Service, machine *instancestest.Host, exec func() error) {
		if err := machine.Hold(t.Context(), "a"); err != nil { // as a crash leaves it
			t.Fatal(err)
		}
		if err := exec(); !errors.Is(err, api.Conflict) {
			t.Errorf("without a thaw: %v", err)
		}
		time.AfterFunc(time.Second, func() { _ = machine.Release("a") })
		if err := exec(); err != nil {
			t.Errorf("with a thaw: %v", err)
		}
	})
}
