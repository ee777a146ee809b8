package raftstore

import (
	"cmp"
	"context"
	"errors"

	"incusd/api"
)

// A member that has moved may be out of reach: no leader can call it at its old address, and it does not know who
// leads. But it can still reach other members at the addresses that it knows, and prove by its key who it is. So it
// tells any of them its new address. That member tries the new address itself before the cluster accepts it.

// AnnounceArgs say where the caller can be reached from now on.
type AnnounceArgs struct {
	Address string
	// Unseen is set if the address need not be reachable yet.
	Unseen bool
}

// AnnounceReply answers a member that has moved.
type AnnounceReply struct{ Err *api.Error }

// ReachReply says why the caller is not reached at an address. Problem is empty if it is reached. Hint is the next
// step if the cause is known.
type ReachReply struct{ Problem, Hint string }

// Announce receives the new address of the calling member.
func (c *calls) Announce(args *AnnounceArgs, reply *AnnounceReply) error {
	if err := c.known(); err != nil {
		return err
	}
	if c.store.cfg.OnAnnounce == nil {
		reply.Err = api.Errorf(api.Unavailable, "this member does not accept address announcements")
		return nil
	}
	ctx, cancel := context.WithTimeout(c.store.ctx, c.store.cfg.Timing.Call)
	defer cancel()
	if err := c.store.cfg.OnAnnounce(ctx, c.from, args.Address, args.Unseen); err != nil {
		reply.Err = api.AsError(err)
	}
	return nil
}

// Reach tries to connect to the caller at an address, in the same way as Raft does.
func (c *calls) Reach(address *string, reply *ReachReply) error {
	if err := c.known(); err != nil {
		return err
	}
	if err := c.store.ReachAt(c.store.ctx, c.from, *address); err != nil {
		reply.Problem, reply.Hint = err.Error(), api.AsError(err).Hint
	}
	return nil
}

// Others lists the IDs of all other members that are known here.
func (s *Store) Others() []string { return s.peerIDs() }

// ReachAt connects to address, and returns nil if the member with that ID has proved to be there. Otherwise it
// returns the reason. It blocks for at most half of Timing.Call, so that another member that has asked for this by a
// call still gets the answer. A member that is reached only over the mesh may answer there.
func (s *Store) ReachAt(ctx context.Context, id, address string) error {
	peer, ok := s.peer(id)
	if !ok {
		return api.Errorf(api.MemberNotFound, "no member has the ID %s", id)
	}
	peer.Address = address
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Call/2)
	defer cancel()
	open, overMesh := Link.openDirectly, s.cfg.Names.StaysOnMesh(id, address)
	if overMesh {
		open = Link.open
	}
	conn, err := s.dialPeer(ctx, peer, purposeCall, open)
	if err != nil {
		return cmp.Or(s.cfg.Lookup.Explain(ctx, address, err), api.Errorf(api.AddressUnreach, "%v", err))
	}
	if m, ok := s.fsm.state.View().Member(id); ok && !overMesh {
		s.overrides.found(id, m.Address, address)
	}
	return conn.Close()
}

// ReachedFrom asks another member whether it reaches this one at address. answered is false
// if that member could not be asked, and err then says why.
func (s *Store) ReachedFrom(ctx context.Context, id, address string) (answered bool, err error) {
	var reply ReachReply
	if err := s.call(ctx, id, "Reach", &address, &reply); err != nil {
		return false, err
	}
	if reply.Problem != "" {
		return true, api.Errorf(api.AddressUnreach, "%s", reply.Problem).WithHint("%s", reply.Hint)
	}
	return true, nil
}

// AnnounceTo tells the member with that ID that this one is reached at address from now on. It blocks until the
// cluster has accepted or refused the address, for at most Timing.Call. answered is false if the other member could
// not be asked, or did not answer. In the second case the error is api.OutcomeUnknown: the change may have been made.
func (s *Store) AnnounceTo(ctx context.Context, id, address string, unseen bool) (answered bool, err error) {
	var reply AnnounceReply
	if err := s.call(ctx, id, "Announce", &AnnounceArgs{Address: address, Unseen: unseen}, &reply); err != nil {
		if errors.Is(err, errUnreached) {
			return false, err
		}
		return false, api.Errorf(api.OutcomeUnknown, "Outcome unknown: the address was sent to member %s, which did not respond (%v)",
			id, err)
	}
	if reply.Err != nil {
		return true, reply.Err
	}
	return true, nil
}
