package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

// The expectations in this package are those of docs/reference/failover.md and of the design of replication.

// A scenario is the situation of the protected instance db. The member under test is m1.
type scenario struct {
	controllertest.Rows
	members     []*state.Member
	instance    *state.Instance
	replication *state.Replication

	isShuttingDown, lacksQuorum, cannotWrite bool
	// afterPowerFailure says that no member remembers the owner. thirdHearsOwner says that m3 still hears its guard.
	afterPowerFailure, thirdHearsOwner bool
	// ownerReturns, unless it is zero, is when the guard renews again. hostReady is when m1 becomes able to start db.
	ownerReturns, hostReady time.Duration
}

func newScenario(owner, holder string) *scenario {
	s := new(scenario)
	s.Rows, s.members = controllertest.Cluster()
	s.instance = s.AddInstance("db", owner)
	s.replication = s.Protect(s.instance, holder)
	return s
}

func (s *scenario) setTimeout(seconds int) {
	s.Set(state.FailoverTimeout, fmt.Sprint(seconds))
	s.replication.Protection.Timeout = lease.TimeoutOf(seconds)
}

// RoundTrip answers HeardEndpoint as m3. m2 is unreachable.
func (s *scenario) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != s.members[2].Address {
		return nil, errors.New("no route to host")
	}
	heard := `[]`
	if s.thirdHearsOwner || r.URL.Query().Get(Within) == SinceBoot && !s.afterPowerFailure {
		heard = `["id-2"]`
	}
	body := `{"type":"sync","status_code":200,"metadata":` + heard + `}`
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

type withoutQuorum struct{ controller.Store }

func (withoutQuorum) Read(context.Context) (*raftstore.View, error) { return nil, api.NoQuorum }

func (s *scenario) start(t *testing.T) *Service {
	env := controller.Env{Store: s.Store(t), Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	cfg := Config{Env: env, Dir: t.TempDir(), Peer: func(*state.Member) http.RoundTripper { return s }}
	ready := time.Now().Add(s.hostReady)
	cfg.Obstacle = func(context.Context, *state.View, *state.Replication) string {
		if time.Now().Before(ready) {
			return "the pool is full"
		}
		return ""
	}
	if s.lacksQuorum {
		cfg.Store = withoutQuorum{cfg.Store}
	}
	if s.cannotWrite {
		if err := os.Mkdir(claimsPath(cfg.Dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	service := New(cfg)
	service.Holder.retiring.Store(s.isShuttingDown)
	return service
}

func leaseState(view *state.View) string {
	switch r, _ := view.Replication("db"); {
	case r.Protection.Draining:
		return "draining"
	case r.Owner == controllertest.Member:
		return "taken over"
	case r.Protection.Claimed:
		return "claimed"
	case r.Protection.Awaiting:
		return "awaiting"
	case r.Protection.Armed:
		return "armed"
	}
	return "disarmed"
}

// timeline runs the holder for four minutes, and returns each change of the lease with its second.
func (s *scenario) timeline(t *testing.T) string {
	h := s.start(t).Holder
	view := func() *state.View { return h.cfg.Store.Local().View }
	var changes []string
	last := leaseState(view())
	for begun := time.Now(); time.Since(begun) < 4*time.Minute; time.Sleep(passInterval(view())) {
		if s.ownerReturns > 0 && time.Since(begun) >= s.ownerReturns {
			_, _ = h.Renew(t.Context(), "id-2", guard.Renewal{})
		}
		_, _ = h.survey(t.Context(), view())
		if _, err := h.pass(t.Context(), view()); err != nil && !s.lacksQuorum && !s.cannotWrite {
			t.Fatal(err)
		}
		if now := leaseState(view()); now != last {
			changes = append(changes, fmt.Sprintf("%s at %d", now, time.Since(begun)/time.Second))
			last = now
		}
	}
	return strings.Join(changes, ", ")
}

func TestHolderDecidesWhetherAndWhenToTakeOverFromASilentOwner(t *testing.T) {
	released := func(s *scenario) { s.replication.Protection.Armed, s.replication.Protection.Released = false, true }
	powerFailure := func(s *scenario) {
		s.afterPowerFailure = true
		s.Set(state.FailoverGrace, "60")
	}
	for _, test := range []struct {
		name, want string
		change     func(*scenario)
	}{
		{"default timeout", "claimed at 5, taken over at 23", func(*scenario) {}},
		{"shortest timeout", "claimed at 2, taken over at 6", func(s *scenario) { s.setTimeout(6) }},
		{"longest timeout", "claimed at 39, taken over at 181", func(s *scenario) { s.setTimeout(180) }}, // each step waits for a pass
		{"shorter timeout that the owner has not adopted", "claimed at 5, taken over at 23", func(s *scenario) {
			s.Set(state.FailoverTimeout, "6")
		}},
		{"longer timeout", "claimed at 10, taken over at 46", func(s *scenario) { s.Set(state.FailoverTimeout, "46") }},
		{"owner returns before the claim", "", func(s *scenario) { s.ownerReturns = 4 * time.Second }},
		{"owner returns during the claim", "claimed at 5, armed at 22", func(s *scenario) { s.ownerReturns = 22 * time.Second }},
		{"another voter hears the owner", "", func(s *scenario) { s.thirdHearsOwner = true }},
		{"no quorum", "", func(s *scenario) { s.lacksQuorum = true }},
		{"claim cannot be saved", "", func(s *scenario) { s.cannotWrite = true }},
		{"holder is shutting down", "", func(s *scenario) { s.isShuttingDown = true }},
		{"holder is evacuated", "", func(s *scenario) { s.members[0].Maintenance = state.MaintenanceEvacuated }},
		{"holder is not ready", "", func(s *scenario) { s.replication.Obstacles["id-1"] = "the pool is full" }},
		{"holder becomes ready late", "claimed at 5, taken over at 60", func(s *scenario) { s.hostReady = time.Minute }},
		{"another member is the holder", "", func(s *scenario) { s.replication.Holder = "id-3" }},
		{"lease is not armed", "", func(s *scenario) { s.replication.Protection.Armed = false }},
		{"replica was too old at the failure", "", func(s *scenario) { s.replication.Protection.Suspended = state.SuspendedByAge }},
		{"replica has aged since the failure", "claimed at 5, taken over at 23", func(s *scenario) {
			s.replication.Last.CapturedAt = time.Now().Add(-time.Hour)
		}},
		{"owner has shut down", "taken over at 60", released},
		{"owner has shut down, and the holder becomes ready late", "taken over at 100", func(s *scenario) {
			released(s)
			s.hostReady = 100 * time.Second
		}},
		{"owner has shut down, and the holder is shutting down", "", func(s *scenario) {
			released(s)
			s.isShuttingDown = true
		}},
		{"failover is paused", "disarmed at 0", func(s *scenario) { s.Set(state.FailoverPaused, "true") }},
		{"instance is stopped", "disarmed at 0", func(s *scenario) { s.instance.Running = false }},
		{"power failure", "awaiting at 5, claimed at 65, taken over at 83", powerFailure},
		{"grace period does not age the replica", "awaiting at 5, claimed at 65, taken over at 83", func(s *scenario) {
			powerFailure(s)
			s.replication.Protection.MaxAge = 30 * time.Second
		}},
		{"owner boots within the grace period", "awaiting at 5, armed at 50", func(s *scenario) {
			powerFailure(s)
			s.ownerReturns = 50 * time.Second
		}},
		{"manual promotion", "taken over at 18", func(s *scenario) {
			s.instance.MemberID, s.replication.Owner, s.replication.Holder = "id-1", "id-1", ""
			s.replication.Protection.Armed, s.replication.Protection.Draining = false, true
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScenario("id-2", "id-1")
				test.change(s)
				if got := s.timeline(t); got != test.want {
					t.Errorf("got %q, want %q", got, test.want)
				}
			})
		})
	}
}

func TestHolderPromisesOnlyToTheOwnerAndOnlyUntilItClaims(t *testing.T) {
	for _, test := range []struct {
		name, asker                string
		isSaved, isCommitted, want bool
	}{
		{name: "owner", asker: "id-2", want: true},
		{name: "another member", asker: "id-3"},
		{name: "the previous daemon has saved a claim", asker: "id-2", isSaved: true},
		{name: "a claim is committed, and its file is lost", asker: "id-2", isCommitted: true},
	} {
		s := newScenario("id-2", "id-1")
		if test.isCommitted {
			s.replication.Protection.Claimed, s.replication.Protection.Seq = true, 2
		}
		cfg := s.start(t).Holder.cfg
		if test.isSaved {
			if err := (claims{Member: "id-1", Claims: map[string]uint64{"db": 2}}).write(cfg.Dir); err != nil {
				t.Fatal(err)
			}
		}
		answer, err := New(cfg).Renew(t.Context(), test.asker, guard.Renewal{Promise: map[string]uint64{"db": 1}})
		if _, got := answer.Promised["db"]; err != nil || got != test.want {
			t.Errorf("%s: promised is %t, %v", test.name, got, err)
		}
	}
}
