package evacuation

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/placement"
)

// idleMember answers the requests of the placement with an unknown capacity, which counts as sufficient.
type idleMember struct{}

func (idleMember) RoundTrip(*http.Request) (*http.Response, error) {
	body := strings.NewReader(`{"type":"sync","status_code":200,"metadata":{}}`)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
}

func TestInstanceThatNoMemberTakesIsStoppedAwaitedOrFailsTheEvacuation(t *testing.T) {
	failedOn := func(targets ...string) *attempt { return &attempt{targets: targets} }
	for _, test := range []struct {
		name, key string
		// m2 and m3 are the verdicts of those members.
		m2, m3 error
		tried  *attempt
		isBusy bool
		want   string
	}{
		{name: "one member accepts", m2: api.DiskFull, want: api.EvacuationMigrate + " m3"},
		{name: "none accepts", m2: api.DiskFull, m3: api.DiskFull, want: api.EvacuationStop},
		{name: "none accepts, and it must move", key: "migrate", m2: api.DiskFull, m3: api.DiskFull, want: api.EvacuationFail},
		{name: "its only target is restarting", m2: api.DiskFull, m3: api.ShuttingDown, want: api.EvacuationWait},
		{name: "another target than the restarting one", m3: api.ShuttingDown, want: api.EvacuationMigrate + " m2"},
		{name: "second attempt", tried: failedOn("id-2"), want: api.EvacuationMigrate + " m3"},
		{name: "no member for a second attempt", tried: failedOn("id-2"), m3: api.DiskFull, want: api.EvacuationFail},
		{name: "busy", isBusy: true, want: api.EvacuationWait},
		{name: "busy, and it stays anyway", key: "stop", isBusy: true, want: api.EvacuationStop},
	} {
		s := newScenario()
		s.web.Config["cluster.evacuate"] = test.key
		if test.isBusy {
			s.web.Pending.Kind = state.OperationRebuild
		}
		env := controller.Env{Store: s.Store(t), Now: time.Now, Log: slog.New(slog.DiscardHandler)}
		places := placement.New(placement.Config{Env: env, Peer: func(*state.Member) http.RoundTripper { return idleMember{} }})
		service, view := &Service{cfg: Config{Env: env}}, env.Store.Local().View
		c := service.newChecks(view)
		c.footprints["web"] = footprint{}
		c.verdicts = map[candidateMove]moves.Verdict{{"web", "id-2"}: {Err: test.m2}, {"web", "id-3"}: {Err: test.m3}}
		st := service.planDeparture(t.Context(), c, places.NewPlanner(view, s.web), newConvoy(view, "id-1", ""), s.web, test.tried)
		got := st.action
		if st.target != nil {
			got += " " + st.target.Name
		}
		if got != test.want {
			t.Errorf("%s: got %q (%s), want %q", test.name, got, st.reason, test.want)
		}
	}
}
