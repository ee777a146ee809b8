package raftstore

import (
	"incusd/api"
	"incusd/internal/shared/buildinfo"
	"incusd/internal/state"
)

// A peerBuild describes the daemon of another member. Its zero value means that nothing is known.
type peerBuild struct {
	version string
	knows   int // the newest command version
}

// BuildKnows returns the newest command version that a member's build knows; 0 if this member has not heard it yet.
// After the other member was restarted with another build, the number is that of the former build until this member
// connects again.
func (s *Store) BuildKnows(id string) int {
	if id == s.cfg.ID {
		return state.CommandVersion
	}
	return s.builds.Get(id).knows
}

// checkBuild refuses a peer that is older than the last release. knows is its newest command version; 0 for the first release.
func (s *Store) checkBuild(id string, knows int) *api.Error {
	if knows >= state.MinCommandVersion {
		return nil
	}
	return api.Errorf(api.VersionTooOld, "Member %s runs a release before 0.%d.0, which cannot run beside incusd %s",
		s.NameOf(id), state.MinCommandVersion, buildinfo.Version()).WithHint("%s", state.UpgradeAdvice)
}
