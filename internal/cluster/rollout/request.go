package rollout

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// The defaults and the upper limit of api.RolloutPost.Settle and Timeout.
const (
	defaultSettle  = 30 * time.Second
	defaultTimeout = 30 * time.Minute
	MaxWait        = 7 * 24 * time.Hour
)

// parseOrder validates a request, except for its members.
func (s *Service) parseOrder(post api.RolloutPost) (order state.RolloutOrder, err error) {
	isUpgrade := post.Action == api.RolloutUpgrade
	switch {
	case !isUpgrade && post.Action != api.RolloutReboot:
		return order, api.Errorf(api.BadRequest, "Unknown action %q", post.Action).WithHint("use reboot or upgrade")
	case isUpgrade && (len(post.Members) > 0 || post.IfNeeded):
		return order, api.Errorf(api.BadRequest, "An upgrade covers all members").WithHint("omit members and if_needed")
	case isUpgrade && post.KillAfter != nil:
		return order, api.Errorf(api.BadRequest, "An upgrade stops no container").WithHint("omit kill_after")
	case isUpgrade && len(post.Packages) == 0:
		return order, api.Errorf(api.BadRequest, "An upgrade needs a package").WithHint("upload one for each architecture")
	case !isUpgrade && (len(post.Packages) > 0 || post.Hold):
		return order, api.Errorf(api.BadRequest, "A reboot installs no package").WithHint("omit packages and hold")
	}
	order = state.RolloutOrder{ID: uuid.NewString(), Action: post.Action, Hold: post.Hold, AllowOutage: post.AllowOutage, KillAfter: post.KillAfter}
	if err := api.CheckKillAfter(post.KillAfter); err != nil {
		return order, err
	}
	if order.Settle, err = parseDuration("settle time", post.Settle, defaultSettle, 0); err != nil {
		return order, err
	}
	if order.Timeout, err = parseDuration("timeout", post.Timeout, defaultTimeout, time.Second); err != nil {
		return order, err
	}
	if order.Ignore, err = parseCodes(post.Ignore); err != nil {
		return order, err
	}
	order.Packages, err = s.findUploads(post.Packages)
	return order, err
}

// parseDuration parses a duration such as "90s", or a number of seconds.
func parseDuration(what, text string, fallback, least time.Duration) (time.Duration, error) {
	if text == "" {
		return fallback, nil
	}
	withUnit := text
	if _, err := strconv.ParseUint(text, 10, 64); err == nil {
		withUnit += "s"
	}
	d, err := time.ParseDuration(withUnit)
	if err != nil || d < least || d > MaxWait {
		return 0, api.Errorf(api.BadRequest, "Invalid %s %.40q", what, text).
			WithHint("give a duration from %s to %s, such as 90s or 10m", least, textfmt.Duration(MaxWait))
	}
	return d, nil
}

// findUploads returns the packages of an upgrade.
func (s *Service) findUploads(ids []string) (packages []api.RolloutPackage, err error) {
	for _, id := range ids {
		p := s.uploads.Get(id)
		if p.ID == "" {
			return nil, errNoUpload(id)
		}
		if _, err := packageFor(packages, p.Architecture); err == nil {
			return nil, api.Errorf(api.BadRequest, "Two packages are for the architecture %s", p.Architecture).
				WithHint("give one file for each architecture")
		}
		if len(packages) > 0 && p.Version != packages[0].Version {
			return nil, api.Errorf(api.BadRequest, "The packages have different versions: %s and %s", packages[0].Version, p.Version).
				WithHint("give the files of one version")
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// selectMembers returns the members that a list of names and groups stands for, in the order of their turns.
func selectMembers(view *state.View, leader string, names []string) ([]*state.Member, error) {
	for _, name := range names {
		group, isGroup := strings.CutPrefix(name, "@")
		if _, exists := view.Group(group); isGroup && !exists {
			return nil, api.Errorf(api.NotFound, "Cluster group %q not found", group).WithHint("see incus cluster group list")
		}
		if _, exists := view.MemberByName(name); !isGroup && !exists {
			return nil, api.Errorf(api.MemberNotFound, "Cluster member %q not found", name)
		}
	}
	members := slices.DeleteFunc(view.Members(), func(m *state.Member) bool {
		return len(names) > 0 && !slices.ContainsFunc(names, m.MatchesTarget)
	})
	rank := func(m *state.Member) int { return slices.Index(turnOrder, roleOf(view, leader, m)) }
	slices.SortStableFunc(members, func(a, b *state.Member) int { return cmp.Compare(rank(a), rank(b)) })
	return members, nil
}

// The roles in a plan, beside those of package state.
const (
	roleWitness = "witness"
	roleLeader  = "leader"
)

// turnOrder has the roles in the order of their turns. Stand-bys come after spares, and before the voters that they replace.
var turnOrder = []string{state.RoleSpare, state.RoleStandby, roleWitness, state.RoleVoter, roleLeader}

func roleOf(view *state.View, leader string, m *state.Member) string {
	switch {
	case m.ID == leader:
		return roleLeader
	case view.IsVoter(m.ID) && m.Witness:
		return roleWitness
	case view.IsVoter(m.ID):
		return state.RoleVoter
	case m.Role == state.RoleStandby:
		return state.RoleStandby
	}
	return state.RoleSpare
}
