package api

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// applyProfile is where a member applies a changed profile to its running containers.
var applyProfile = peer.Get[map[string]string]("/internal/instances/adapt")

const (
	// applyProfileTimeout is how long the client waits for that. The work continues afterwards.
	applyProfileTimeout = 40 * time.Second
)

// applyProfile waits until all online members have applied a changed profile to their running containers. It fails if
// some cannot take it; the profile stays changed, and their members retry.
func (s *Server) applyProfile(c *call, project, profile string) error {
	view, err := s.cfg.Store.Read(c.Context())
	if err != nil {
		return err
	}
	owner := view.Owner(project, state.ProjectFeatureProfiles)
	owners := map[string]bool{} // members
	for _, i := range view.Instances("") {
		if i.Running && slices.Contains(i.Profiles, profile) && view.Owner(i.Project, state.ProjectFeatureProfiles) == owner {
			owners[i.MemberID] = true
		}
	}
	ctx, cancel := context.WithTimeout(c.Context(), applyProfileTimeout)
	defer cancel()
	failed := map[string]string{}
	var here sync.WaitGroup
	here.Go(func() {
		if owners[s.cfg.Store.ID()] {
			failed, err = s.cfg.Instances.ApplyProfile(ctx, owner, profile)
		}
	})
	others := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return !owners[m.ID] })
	query := url.Values{"project": {owner}, "profile": {profile}}
	answers := askWithin(ctx, s, applyProfileTimeout, others, applyProfile.With("?"+query.Encode()))
	here.Wait()
	if err != nil {
		return err
	}
	for _, theirs := range answers {
		maps.Copy(failed, theirs)
	}
	reported := len(failed)
	maps.DeleteFunc(failed, func(_, why string) bool { return why == instances.ProfilePending })
	if pending := reported - len(failed); pending > 0 {
		support.Warn(c.Context(), []string{fmt.Sprintf("the profile is saved, and is still being applied to %d of its instances", pending)})
	}
	if len(failed) == 0 {
		return nil
	}
	var text strings.Builder
	text.WriteString("The following instances failed to update (profile change still saved):")
	for _, i := range view.Instances("") {
		switch why := failed[i.ID]; {
		case why == "":
		case c.caller.mayUse(i.Project) != nil:
			text.WriteString("\n - An instance of another project")
		default:
			fmt.Fprintf(&text, "\n - Project: %s, Instance: %s: %s", i.Project, i.Name, why)
		}
	}
	return api.Errorf(api.EntityFailed, "%s", text.String()).WithHint("the update is retried; fix the profile, or mask the device in these instances: incus config device add INSTANCE DEVICE none")
}

// applyProfileGet applies a profile to this member's running containers: GET /internal/instances/adapt.
func (s *Server) applyProfileGet(c *call, _ peer.None) (map[string]string, error) {
	return s.cfg.Instances.ApplyProfile(c.Context(), c.param("project"), c.param("profile"))
}
