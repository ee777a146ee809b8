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
	"incusd/internal/state"
)

const (
	// pathAdapt is where a member gives its running containers what a profile says now.
	pathAdapt = "/internal/instances/adapt"
	// adaptTime is how long that may take before the client of the profile gets its answer. It goes on then.
	adaptTime = 40 * time.Second
)

// adaptUsers waits until the running containers of all online members have what a profile says now. It fails if some
// cannot have it. The profile stays as it is then: others have it, and the members try again.
func (s *Server) adaptUsers(c *call, project, profile string) error {
	view, err := s.cfg.Store.Read(c.Context())
	if err != nil {
		return err
	}
	owner := view.Owner(project, state.FeatureProfiles)
	having := map[string]bool{} // members
	for _, i := range view.Instances("") {
		if i.Running && slices.Contains(i.Profiles, profile) && view.Owner(i.Project, state.FeatureProfiles) == owner {
			having[i.MemberID] = true
		}
	}
	ctx, cancel := context.WithTimeout(c.Context(), adaptTime)
	defer cancel()
	failed := map[string]string{}
	var here sync.WaitGroup
	here.Go(func() {
		if having[s.cfg.Store.ID()] {
			failed, err = s.cfg.Instances.AdaptUsers(ctx, owner, profile)
		}
	})
	others := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return !having[m.ID] })
	query := url.Values{"project": {owner}, "profile": {profile}}
	answers := askWithin[map[string]string](ctx, s, adaptTime, others, pathAdapt+"?"+query.Encode())
	here.Wait()
	if err != nil {
		return err
	}
	for _, theirs := range answers {
		maps.Copy(failed, theirs)
	}
	if len(failed) == 0 {
		return nil
	}
	var text strings.Builder
	text.WriteString("The following instances failed to update (profile change still saved):")
	for _, i := range view.Instances("") {
		if why := failed[i.ID]; why != "" {
			fmt.Fprintf(&text, "\n - Project: %s, Instance: %s: %s", i.Project, i.Name, why)
		}
	}
	return api.Errorf(api.EntityFailed, "%s", text.String()).WithHint("they are tried again; change the profile, or hide the device for them: incus config device add INSTANCE DEVICE none")
}

// adaptGet gives the running containers of this member what a profile says now: GET /internal/instances/adapt.
func (s *Server) adaptGet(c *call) (reply, error) {
	failed, err := s.cfg.Instances.AdaptUsers(c.Context(), c.param("project"), c.param("profile"))
	return reply{metadata: failed}, err
}
