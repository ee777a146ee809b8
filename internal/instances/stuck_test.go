package instances

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// A stuck machine has containers that run, and do not end.
type stuck struct {
	Runtime
	hold func(name string) error
}

func (stuck) State(string) (runtime.State, error) {
	return runtime.State{Status: api.Running, PID: 1}, nil
}

func (stuck) Kill(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func (s stuck) Hold(_ context.Context, name string) error { return s.hold(name) }
func (stuck) Release(string) error                        { return nil }

func TestContainerThatCannotBeKilledIsNotWaitedForWithoutALimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewService(Config{Runtime: stuck{}})
		_, err := s.stop(t.Context(), &action{name: "stop"}, &state.Instance{ID: "a"}, 0, true)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("it is stopped: %v", err)
		}
	})
}

func TestContainerThatDoesNotStandStillKeepsOthersFromNothing(t *testing.T) {
	var s *Service
	s = NewService(Config{Log: slog.New(slog.DiscardHandler), Runtime: stuck{hold: func(string) error {
		lent := make(chan *loan, 1)
		go func() {
			if l, err := s.lend("b"); err == nil {
				lent <- l
			}
		}()
		select {
		case l := <-lent:
			l.end()
			return nil
		case <-time.After(10 * time.Second):
			return errors.New("another instance cannot be copied meanwhile")
		}
	}}})
	l, err := s.lend("a")
	if err != nil {
		t.Fatal(err)
	}
	if err := l.hold(t.Context()); err != nil {
		t.Error(err)
	}
	l.end()
}

func TestNothingIsKeptOfInstancesThatAreGone(t *testing.T) {
	s := NewService(Config{})
	s.known["a"] = &run{}
	s.adapted.note("a", adaption{missing: "a disk"})
	if s.forget("a"); len(s.known)+len(s.adapted.all) > 0 {
		t.Errorf("there are %v and %v", s.known, s.adapted.all)
	}
}
