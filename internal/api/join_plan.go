package api

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/merge"
	"incusd/internal/host/network"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// planMemory limits the decoded inventory of a joining server, and planBodyTime the time in which it must arrive.
const (
	planMemory   = 512 << 20
	planBodyTime = 2 * time.Minute
)

// joinDryRun checks a join of this server, and changes nothing: POST /internal/cluster/join/dry-run.
func (s *Server) joinDryRun(c *call, req api.JoinDryRunPost) (reply, error) {
	if err := req.CheckKeepData(); err != nil {
		return reply{}, err
	}
	if err := checkName(&req.ClusterPut); err != nil {
		return reply{}, err
	}
	if err := s.checkJoin(&req.ClusterPut); err != nil {
		return reply{}, err
	}
	plan, err := s.cfg.DryRunJoin(c.Context(), req)
	return reply{metadata: plan}, err
}

// joinPlan plans the import of a joining server's data: POST /internal/cluster/join/plan. It changes nothing. The credentials are in
// a header, so that only a server that may join gets to send the large body.
func (s *Server) joinPlan(c *call) (reply, error) {
	var credentials api.JoinRequest
	header, err := base64.StdEncoding.DecodeString(c.Header.Get(join.HeaderRequest))
	if err != nil || bounded.Unmarshal(header, &credentials, maxUntrustedBody) != nil {
		return reply{}, api.Errorf(api.TokenMalformed, "The request has no join token")
	}
	credentials.Address = "" // the preflight has connected to it
	report, err := s.preflight(c, credentials)
	if err != nil {
		return reply{}, err
	}
	unlock, err := s.planning.LockContext(c.Context(), "") // one inventory in memory at a time
	if err != nil {
		return reply{}, err
	}
	defer unlock()
	req, err := readPlanRequest(c)
	if err != nil {
		return reply{}, err
	}
	view, err := s.read(c.Context())
	if err != nil {
		return reply{}, err
	}
	req.MemberID, req.Name = uuid.NewString(), report.Name
	plan := merge.NewPlan(&req.Inventory, view.View, req.Request)
	s.checkImportedSubnets(c, view, plan)
	if !report.Witness { // a witness's token admits no data, so it must cause no probe
		plan.Exported.Judge(&plan.JoinPlan, "this server", s.probeFromMembers(c.Context(), view, plan.Exported.Gateways()))
	}
	return reply{metadata: join.PlanResponse{JoinPlan: plan.JoinPlan, Received: plan.Received}}, nil
}

func readPlanRequest(c *call) (*join.PlanRequest, error) {
	if stream, ok := c.Body.(*steadyStream); ok { // other joins wait meanwhile
		defer time.AfterFunc(planBodyTime, func() { stream.expireIn(0) }).Stop()
	}
	data, err := io.ReadAll(http.MaxBytesReader(nil, c.Body, join.MaxPlanRequest))
	req := new(join.PlanRequest)
	if err == nil {
		err = bounded.Unmarshal(data, req, planMemory)
	}
	switch {
	case errors.As(err, new(*http.MaxBytesError)), errors.As(err, new(*bounded.LimitError)):
		return nil, join.ErrTooManyObjects()
	case err != nil:
		return nil, api.Errorf(api.BadRequest, "Request body: %v", err)
	}
	return req, nil
}

// checkImportedSubnets adds the members' verdicts on the bridges that a plan creates for them.
func (s *Server) checkImportedSubnets(c *call, view *raftstore.View, plan *merge.Plan) {
	for _, step := range plan.Steps {
		if e := step.Import.Entity; e != nil && e.Kind == state.EntityNetwork {
			warnings, err := s.askSubnets(c.Context(), view, e.Name, e.Config, true)
			plan.Warnings = append(plan.Warnings, warnings...)
			if err != nil {
				plan.Conflicts = append(plan.Conflicts, *api.AsError(err))
			}
		}
	}
}

// postGatewayProbe is where a member says which gateways of a joining server's bridges its host reaches.
var postGatewayProbe = peer.Post[[]netip.Addr, network.ProbeResults]("/internal/networks/gateway-probe")

// gatewayProbePost answers probeFromMembers: POST /internal/networks/gateway-probe.
func (s *Server) gatewayProbePost(c *call, gateways []netip.Addr) (network.ProbeResults, error) {
	return s.cfg.ProbeGateways(c.Context(), gateways), nil
}

// probeFromMembers returns the gateways that each member reaches, by its name. A witness gets no bridge, and is not asked.
func (s *Server) probeFromMembers(ctx context.Context, view *raftstore.View, gateways []netip.Addr) map[string]network.ProbeResults {
	if len(gateways) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, network.ProbeTimeout+subnetCheckTimeout)
	defer cancel()
	members := collect.Filter(view.Members(), func(m *state.Member) bool { return !m.Witness })
	local := func() (network.ProbeResults, error) { return s.cfg.ProbeGateways(ctx, gateways), nil }
	reached := map[string]network.ProbeResults{}
	for _, result := range postGatewayProbe.CallEach(ctx, s.cfg.Peer, members, gateways, s.cfg.Store.ID(), local) {
		reached[result.Member.Name] = result.Value // a member that is offline, or of an older version, proves nothing
	}
	return reached
}
