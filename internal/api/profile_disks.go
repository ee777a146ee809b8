package api

import (
	"context"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// profileDisksEndpoint is where a member checks the new disks of a profile. The reply is its refusal, if any.
var profileDisksEndpoint = peer.Post[instances.ProfileDisks, *diskRefusal]("/internal/instances/profile-disks")

// A diskRefusal is a reply and not an error, which a member that is unreachable or lacks the endpoint would also cause.
type diskRefusal struct {
	Message string `json:"message"`
	Hint    string `json:"hint"`
}

// checkProfileDisks refuses a change of a profile if one of its empty volumes would hide files of an instance. It asks the members
// of its instances. One that does not answer prevents no change.
func (s *Server) checkProfileDisks(c *call, now api.Profile, put api.ProfilePut) error {
	request := instances.ProfileDisks{Project: now.Project, Profile: now.Name}
	for name, device := range put.Devices {
		if state.IsVolumeDevice(device) && !maps.Equal(device, now.Devices[name]) {
			collect.Put(&request.Disks, name, map[string]string(device))
		}
	}
	if len(request.Disks) == 0 {
		return nil
	}
	view := s.cfg.Store.Local()
	usesProfile := func(i *state.Instance) bool { return slices.Contains(i.Profiles, now.Name) }
	owners := collect.Filter(view.Members(), func(m *state.Member) bool { return slices.ContainsFunc(view.InstancesOn(m.ID), usesProfile) })
	ctx, cancel := context.WithTimeout(c.Context(), applyProfileTimeout)
	defer cancel()
	local := func() (*diskRefusal, error) { return s.profileDisksPost(c, request) }
	for _, result := range profileDisksEndpoint.CallEach(ctx, s.cfg.Peer, owners, request, s.cfg.Store.ID(), local) {
		if result.Err == nil && result.Value != nil {
			return api.Errorf(api.Conflict, "%s", result.Value.Message).WithHint("%s", result.Value.Hint)
		}
	}
	return nil
}

// profileDisksPost checks the new disks of a profile against this member's instances: POST /internal/instances/profile-disks.
func (s *Server) profileDisksPost(c *call, request instances.ProfileDisks) (*diskRefusal, error) {
	refusal, err := s.cfg.Instances.CheckProfileDisks(c.Context(), request)
	if refusal == nil {
		return nil, err
	}
	return &diskRefusal{refusal.Message, refusal.Hint}, nil
}
