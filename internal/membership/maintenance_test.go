package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// A stuckStore takes some changes, and then hangs: later ones wait until their caller gives up.
type stuckStore struct {
	*fixture
	takes int
}

func (s *stuckStore) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	if s.takes--; s.takes >= 0 {
		return s.fixture.Propose(ctx, cmd)
	}
	<-ctx.Done()
	return state.Result{}, api.Errorf(api.OutcomeUnknown, "Outcome unknown: %v", ctx.Err())
}

func TestMaintenanceOnAStoreThatHangsEnds(t *testing.T) {
	for _, takes := range []int{0, 1} {
		for _, what := range []string{"evacuate", "restore"} {
			synctest.Test(t, func(t *testing.T) {
				b := newFixture(t)
				b.join(2)
				store := &stuckStore{b, takes}
				a := NewAdmissions(envOf(store), store, nil, b.tokens, noInventory{}, Settings{})
				work := func(ctx context.Context, id string, by *api.EventRequestor) error {
					_, err := a.Evacuate(ctx, id, "", by)
					return err
				}
				if what == "restore" {
					b.maintain(2, "", state.MaintenanceEvacuating)
					b.maintain(2, state.MaintenanceEvacuating, state.MaintenanceEvacuated)
					work = a.Restore
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				began := time.Now()
				err := work(ctx, b.member(2).ID, nil)
				if took := time.Since(began); !errors.Is(err, api.OutcomeUnknown) || took > time.Minute {
					t.Errorf("%s, after %d changes: %v, after %s", what, takes, err, took)
				}
				if ends := strings.Contains(api.AsError(err).NextStep(), "the leader completes it"); ends != (takes > 0) {
					t.Errorf("%s, after %d changes: the next step is %q", what, takes, api.AsError(err).NextStep())
				}
			})
		}
	}
}
