package api

import (
	"io"
	"net/http"

	"incusd/api"
	"incusd/internal/cluster/rollout"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
)

const pathRollout = "/1.0/cluster/rollout"

// rolloutRoutes returns the routes of rolling reboots and upgrades.
func rolloutRoutes() []Route {
	return []Route{
		{"GET", pathRollout, administrators, anyMember, withView((*Server).rolloutGet)},
		{"POST", pathRollout, administrators, provisioning, confirmed(withBody((*Server).rolloutPost))},
		{"POST", pathRollout + "/plan", administrators, provisioning, confirmed(withBody((*Server).rolloutPlanPost))},
		{"POST", pathRollout + "/state", administrators, anyMember, withBody((*Server).rolloutStatePost)},
		{"POST", pathRollout + "/packages", administrators, streaming, confirmed((*Server).rolloutPackagesPost)},
		{"DELETE", pathRollout + "/packages/{id}", administrators, anyMember, confirmed(reading((*Server).read, (*Server).rolloutPackageDelete))},
		{"GET", pathRollout + "/pending-reboots", administrators, anyMember, withView((*Server).pendingRebootsGet)},
		{"GET", rollout.PathPackages + "{id}", Member, longRunning, (*Server).rolloutPackageGet},
		serve(rollout.HostEndpoint, anyMember, (*Server).rolloutHostGet),
		serve(rollout.StatusEndpoint, provisioning, (*Server).rolloutStatusGet),
	}
}

// rolloutGet shows the rollout in progress, or the last one: GET /1.0/cluster/rollout.
func (s *Server) rolloutGet(_ *call, view *raftstore.View) (reply, error) {
	shown, err := rollout.Show(view.View)
	return ok(view, shown), err
}

// rolloutPost starts a rollout: POST /1.0/cluster/rollout.
func (s *Server) rolloutPost(c *call, post api.RolloutPost) (reply, error) {
	if err := s.cfg.Rollouts.Start(c.Context(), post, c.caller.requestor()); err != nil {
		return reply{}, err
	}
	return s.rolloutGet(c, s.cfg.Store.Local())
}

// rolloutPlanPost says what rolloutPost would do: POST /1.0/cluster/rollout/plan.
func (s *Server) rolloutPlanPost(c *call, post api.RolloutPost) (reply, error) {
	plan, err := s.cfg.Rollouts.Plan(c.Context(), post)
	return reply{metadata: plan}, err
}

// rolloutStatePost pauses, resumes, cancels or finishes the rollout, or skips a member: POST /1.0/cluster/rollout/state.
func (s *Server) rolloutStatePost(c *call, post api.RolloutStatePost) (reply, error) {
	view, err := s.read(c.Context())
	if err != nil {
		return reply{}, err
	}
	if err := s.cfg.Rollouts.Control(c.Context(), view.View, post, c.caller.requestor()); err != nil {
		return reply{}, err
	}
	return s.rolloutGet(c, s.cfg.Store.Local())
}

// rolloutPackagesPost stores the package in its body for an upgrade: POST /1.0/cluster/rollout/packages.
func (s *Server) rolloutPackagesPost(c *call) (reply, error) {
	stored, err := s.cfg.Rollouts.Upload(c.Context(), c.Body)
	return reply{metadata: stored}, err
}

// rolloutPackageDelete deletes an unused package: DELETE /1.0/cluster/rollout/packages/{id}.
func (s *Server) rolloutPackageDelete(c *call, view *raftstore.View) (reply, error) {
	return empty, s.cfg.Rollouts.DeleteUpload(view.View, c.name("id"))
}

// pendingRebootsGet says why each member's host needs a reboot: GET /1.0/cluster/rollout/pending-reboots.
func (s *Server) pendingRebootsGet(c *call, view *raftstore.View) (reply, error) {
	return ok(view, s.cfg.Rollouts.PendingReboots(c.Context(), view.View)), nil
}

// rolloutPackageGet sends a package to the member whose turn it is.
func (s *Server) rolloutPackageGet(c *call) (reply, error) {
	file, err := s.cfg.Rollouts.OpenPackage(c.name("id"))
	if err != nil {
		return reply{}, err
	}
	return reply{serve: func(w http.ResponseWriter, _ *http.Request) {
		defer file.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = io.Copy(s.withWriteDeadlines(w), file) // the receiver verifies the checksum
	}}, nil
}

func (s *Server) rolloutHostGet(*call, peer.None) (rollout.HostReport, error) {
	return s.cfg.Rollouts.DescribeHost(), nil
}

func (s *Server) rolloutStatusGet(c *call, _ peer.None) (rollout.Status, error) {
	return s.cfg.Rollouts.Status(c.Context())
}
