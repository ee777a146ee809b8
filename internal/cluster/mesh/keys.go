package mesh

import (
	"context"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/wireguard"
	"incusd/internal/peer"
	"incusd/internal/state"
)

const (
	// After a peer has announced its switch to the next key, the interface is read every switchPoll, for at most switchTime.
	switchPoll = 50 * time.Millisecond
	switchTime = 3 * time.Second
)

// SwitchEndpoint announces that the caller is about to use its next public key. It fails unless the member would accept that key,
// also after a restart.
var SwitchEndpoint = peer.Post[string, peer.None]("/internal/cluster/mesh/switch")

// ExpectSwitch serves SwitchEndpoint.
func (s *Service) ExpectSwitch(ctx context.Context, key string) error {
	defer s.lock()()
	_ = s.reconcile(ctx) // only the saved directory matters
	if !slices.ContainsFunc(s.saved.Directory.Peers, func(p api.MeshPeer) bool { return p.NextKey == key }) {
		return api.Errorf(api.MemberBehind, "This member has not stored the key yet")
	}
	collect.Put(&s.expected, key, time.Now().Add(switchTime))
	s.wake.Notify()
	return nil
}

// expectsSwitch reports whether an announced key has not had its handshake yet. The caller holds the lock.
func (s *Service) expectsSwitch() bool {
	maps.DeleteFunc(s.expected, func(key string, until time.Time) bool {
		return s.device.Peers[key].HasSession || time.Now().After(until)
	})
	return len(s.expected) > 0
}

// maintainKeys publishes this member's keys, and replaces them after a join or a rotation of the cluster's key.
func (s *Service) maintainKeys(ctx context.Context, view *state.View) {
	self, isMember := view.Member(s.cfg.Store.ID())
	if !isMember {
		return
	}
	keys, ok := s.storedKeys(view)
	if !ok {
		return
	}
	isPublished := keys == self.MeshKeys || s.publish(ctx, self.ID, keys)
	if !isPublished || keys.Next == "" {
		return
	}
	waitsFor := s.announceSwitch(ctx, view, self, keys.Next)
	if keys, switched := s.switchKey(ctx, waitsFor); switched {
		s.cfg.Log.Info("replaced this member's WireGuard key")
		s.publish(ctx, self.ID, keys)
	}
}

// storedKeys generates the next key if one is due, and returns the public keys once the local store has the private ones.
func (s *Service) storedKeys(view *state.View) (keys state.MeshKeys, ok bool) {
	defer s.lock()()
	r := &s.record
	if r.Key == "" || r.Invitation != nil || r.Member != s.cfg.Store.ID() {
		return keys, false
	}
	if epoch := view.Cluster().MeshEpoch; r.NextKey == "" && r.Epoch < epoch {
		r.NextKey, r.Epoch = wireguard.NewKey(), epoch
	}
	return r.publicKeys(), s.save() == nil // the interface's loop logs the failure
}

func (r record) publicKeys() state.MeshKeys {
	return state.MeshKeys{Key: wireguard.PublicKey(r.Key), Next: wireguard.PublicKey(r.NextKey)}
}

func (s *Service) publish(ctx context.Context, id string, keys state.MeshKeys) bool {
	return s.report(ctx, state.MeshReport{Keys: map[string]state.MeshKeys{id: keys}})
}

func (s *Service) report(ctx context.Context, body state.MeshReport) bool {
	err := s.cfg.ProposeWithin(ctx, callTimeout, state.KindMeshReport, body, nil)
	if err != nil {
		s.cfg.Log.Debug("cannot report this member's end of the mesh; retrying", "err", err)
	}
	return err == nil
}

// announceSwitch has the members confirm the next key. It returns what the switch must wait for; "" if it may happen now.
func (s *Service) announceSwitch(ctx context.Context, view *state.View, self *state.Member, next string) string {
	asked, waitsFor := planSwitch(view.MeshMembers(), view.Joining(), self, s.isInvitedKey(), s.hasDirectPath)
	if waitsFor != "" {
		return waitsFor
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, result := range SwitchEndpoint.CallEach(ctx, s.cfg.Peer, asked, next, "", nil) {
		if result.Err != nil {
			return result.Member.Name + " has not confirmed the new key"
		}
	}
	return ""
}

// planSwitch returns the members that must confirm the next key of self, or what the switch waits for. An offline member that does
// not know the key can return only if it is reached without the mesh. The key of a token needs no such care, because each member
// that knows self also knows its own key.
func planSwitch(
	members, joining []*state.Member, self *state.Member, isInvited bool, isDirect func(id string) bool,
) (asked []*state.Member, waitsFor string) {
	if len(joining) > 0 {
		return nil, joining[0].Name + " is joining"
	}
	for _, m := range members {
		switch {
		case m.ID == self.ID:
		case m.Offline && !isInvited && !isDirect(m.ID):
			return nil, m.Name + " is offline, and needs the present key to return"
		case m.Offline:
		case m.MeshKeys.Next != "" && m.Number < self.Number && !isInvited: // two members that switch at once would miss each other
			return nil, "it is the turn of " + m.Name
		default:
			asked = append(asked, m)
		}
	}
	return asked, ""
}

func (s *Service) isInvitedKey() bool {
	defer s.lock()()
	return s.record.KeyIsInvited
}

func (s *Service) hasDirectPath(id string) bool {
	defer s.lock()()
	return s.record.Routes[s.layout.members[id].Addr()].Direct
}

// switchKey puts the next key in use unless it waits for something, and returns the public keys.
func (s *Service) switchKey(ctx context.Context, waitsFor string) (keys state.MeshKeys, switched bool) {
	defer s.lock()()
	s.rotation = waitsFor
	before := s.record
	if waitsFor != "" || before.NextKey == "" {
		return keys, false
	}
	s.record.Key, s.record.NextKey, s.record.KeyIsInvited = before.NextKey, "", false
	if err := s.save(); err != nil {
		s.record, s.rotation = before, err.Error()
		return keys, false
	}
	_ = s.apply(ctx)    // the interface's loop logs a failure, and retries
	s.probeNow.Notify() // a probe makes the handshakes
	return s.record.publicKeys(), true
}
