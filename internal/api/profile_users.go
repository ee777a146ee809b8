package api

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// The change of a profile is tried on its running containers, and stored only if none refuses. In either case, the containers then get
// the stored profile. The replies of both endpoints have the failures by instance ID.
var (
	// tryProfile is where a member tries a change on its running containers. A member of 0.5.0 lacks it.
	tryProfile = peer.Post[state.Profile, map[string]string]("/internal/instances/profile-trial")
	// applyProfile is where a member applies a stored profile to its running containers.
	applyProfile = peer.Get[map[string]string]("/internal/instances/adapt")
)

const (
	// applyProfileTimeout is how long the client waits for that, and endTrialTimeout how long after a refusal. The work continues afterwards.
	applyProfileTimeout = 40 * time.Second
	endTrialTimeout     = 20 * time.Second
	// tryProfileTimeout leaves a member the time to reply after its own timeout.
	tryProfileTimeout = instances.TrialTimeout + 2*time.Second
)

// ownersOfUsers returns the members that have running instances with a profile.
func ownersOfUsers(view *raftstore.View, p *state.Profile) []*state.Member {
	isOwner := collect.Set(collect.Map(view.RunningWith(p), func(i *state.Instance) string { return i.MemberID }))
	return collect.Filter(view.Members(), func(m *state.Member) bool { return isOwner[m.ID] })
}

// tryProfile fails if a running container refuses the change of a profile. A member that does not answer prevents no change.
func (s *Server) tryProfile(c *call, view *raftstore.View, next *state.Profile) error {
	if !c.caller.isStillAuthorized(view, s.cfg.Now()) { // the command would check that too late
		return errRevoked()
	}
	ctx, cancel := context.WithTimeout(c.Context(), tryProfileTimeout)
	defer cancel()
	local := func() (map[string]string, error) { return s.cfg.Instances.TryProfile(ctx, next) }
	refusals := map[string]string{}
	var silent []string
	for _, result := range tryProfile.CallEach(ctx, s.cfg.Peer, ownersOfUsers(view, next), *next, s.cfg.Store.ID(), local) {
		maps.Copy(refusals, result.Value)
		if result.Err != nil {
			silent = append(silent, fmt.Sprintf("the change was not tried on the containers of %s, which get it later", result.Member.Name))
		}
	}
	if len(refusals) == 0 {
		support.Warn(c.Context(), silent)
		return nil
	}
	return api.Errorf(api.EntityFailed, "The following instances failed to update (profile change not saved):\n - %s",
		strings.Join(s.describeFailures(c, refusals), "\n - ")).
		WithHint("choose another value; or first stop these instances, or give them their own key or device")
}

// endTrial returns the containers to the stored profile, also if the client has gone. Otherwise their reconcilers do that later.
func (s *Server) endTrial(c *call, p *state.Profile) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context()), endTrialTimeout)
	defer cancel()
	s.applyProfile(ctx, p)
}

// applyProfile waits until the members that answer have applied a stored profile to their running containers. It returns the failures,
// which those members retry.
func (s *Server) applyProfile(ctx context.Context, p *state.Profile) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, applyProfileTimeout)
	defer cancel()
	local := func() (map[string]string, error) { return s.cfg.Instances.ApplyProfile(ctx, p.Project, p.Name) }
	endpoint := applyProfile.With("?" + url.Values{"project": {p.Project}, "profile": {p.Name}}.Encode())
	failures := map[string]string{}
	for _, result := range endpoint.CallEach(ctx, s.cfg.Peer, ownersOfUsers(s.cfg.Store.Local(), p), peer.None{}, s.cfg.Store.ID(), local) {
		maps.Copy(failures, result.Value)
	}
	return failures
}

// warnAboutUsers reports the failures of applyProfile. They are no error, since an error means that the profile is unchanged.
func (s *Server) warnAboutUsers(c *call, failures map[string]string) {
	reported := len(failures)
	maps.DeleteFunc(failures, func(_, why string) bool { return why == instances.ProfilePending })
	if pending := reported - len(failures); pending > 0 {
		support.Warn(c.Context(), []string{fmt.Sprintf("the profile is saved, and is still being applied to %d of its instances", pending)})
	}
	for _, line := range s.describeFailures(c, failures) {
		masked := refusalOf(c.caller.maskHostPaths(api.Errorf(api.EntityFailed, "%s", line))).Message
		text := fmt.Sprintf("the profile is saved, but an instance lacks a part of it, which is retried: %+.300q", masked)
		support.Warn(c.Context(), []string{text})
	}
}

// describeFailures returns a line for each instance, as far as the caller may see it.
func (s *Server) describeFailures(c *call, failures map[string]string) (lines []string) {
	for _, i := range s.cfg.Store.Local().Instances("") {
		switch why := failures[i.ID]; {
		case why == "":
		case c.caller.mayUse(i.Project) != nil:
			lines = append(lines, "An instance of another project")
		default:
			lines = append(lines, fmt.Sprintf("Project: %s, Instance: %s: %s", i.Project, i.Name, why))
		}
	}
	return lines
}

// tryProfilePost tries the change of a profile on this member's running containers: POST /internal/instances/profile-trial.
func (s *Server) tryProfilePost(c *call, next state.Profile) (map[string]string, error) {
	return s.cfg.Instances.TryProfile(c.Context(), &next)
}

// applyProfileGet applies a profile to this member's running containers: GET /internal/instances/adapt.
func (s *Server) applyProfileGet(c *call, _ peer.None) (map[string]string, error) {
	return s.cfg.Instances.ApplyProfile(c.Context(), c.param("project"), c.param("profile"))
}
