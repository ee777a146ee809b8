package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Neighbours are the other members of the cluster. A member that moves to another address asks them for help. Each
// call blocks for a few seconds at most. answered is false if the other member could not be asked.
type Neighbours interface {
	// ID is the ID of this member.
	ID() string
	// IsLeader reports whether this member believes that it leads.
	IsLeader() bool
	// Others are the IDs of the other members.
	Others() []string
	// ReachedFrom asks the member with that ID whether it reaches this member at address.
	ReachedFrom(ctx context.Context, id, address string) (answered bool, err error)
	// AnnounceTo tells the member with that ID that this member is reached at address from now on. If unseen is true,
	// that member believes it without trying to connect.
	AnnounceTo(ctx context.Context, id, address string, unseen bool) (answered bool, err error)
	// Propose changes the replicated state. This works only on a leader or on a member that is alone: a follower
	// cannot reach a leader that does not know its new address.
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// CheckReached asks all other members at the same time whether they reach this one at address. It fails with
// AddressUnreach, naming the members that do not. Members that do not answer are left out: they may be off.
func CheckReached(ctx context.Context, n Neighbours, name func(id string) string, address string) error {
	failures := wait.All(n.Others(), func(id string) error {
		if answered, err := n.ReachedFrom(ctx, id, address); answered && err != nil {
			return fmt.Errorf("%s: %w", name(id), err)
		}
		return nil
	})
	var problems []string
	hint := "open the port in the firewalls between the servers, or use --force if the address will become reachable later"
	for _, err := range failures {
		if err != nil {
			problems = append(problems, err.Error())
			hint = cmp.Or(api.AsError(err).Hint, hint)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return api.Errorf(api.AddressUnreach, "This server is unreachable at %s from: %s", address, strings.Join(problems, "; ")).
		WithHint("%s", hint)
}

// announceStagger is how long announceTo waits for one member before it also contacts the next. A shorter delay makes
// more members probe the address and propose the change concurrently; a longer one slows a member down among many dead
// ones. At 50 ms, 99 members are contacted within five seconds.
const announceStagger = 50 * time.Millisecond

// A Look says whether other members must probe a new address before the cluster uses it.
type Look int

const (
	LookDue  Look = iota // they must still try it, before the cluster uses the address
	LookDone             // CheckReached has just asked all of them to try it
	LookNone             // nobody tries it: the address need not be reachable yet
)

// Announce tells the cluster that this member is reached at address from now on. No leader has to know this member:
// any other member passes the change on. Announce fails with the cluster's refusal, with NoQuorum if no member took
// the change, and with OutcomeUnknown if a member may have taken it. It is idempotent.
//
// The member that passes the change on tries the address once more, unless look is LookNone: a member that was offline
// when CheckReached asked all of them was not heard then. The leader makes the change by itself, so LookDone is
// enough there.
func Announce(ctx context.Context, n Neighbours, address string, look Look, now time.Time) error {
	others := n.Others()
	if len(others) == 0 || n.IsLeader() {
		if look == LookDue {
			if err := CheckReached(ctx, n, func(id string) string { return id }, address); err != nil {
				return err
			}
		}
		return proposeAddress(ctx, n, n.ID(), address, now)
	}
	return announceTo(ctx, n, others, address, look == LookNone)
}

// announceTo contacts the other members in turn until one returns a final result. It moves on when one has failed or
// has been silent for announceStagger: most members may be dead, and a dead member takes seconds to time out.
func announceTo(ctx context.Context, n Neighbours, others []string, address string, unseen bool) error {
	ctx, cancel := context.WithCancel(ctx)
	var told sync.WaitGroup
	defer told.Wait()
	defer cancel() // ends the calls that are not answered by then
	type said struct {
		answered bool
		err      error
	}
	answers := make(chan said, len(others))
	last := api.Errorf(api.NoQuorum, "No quorum: no other member answers")
	for next, heard := 0, 0; heard < next || next < len(others) && ctx.Err() == nil; {
		var silent <-chan time.Time
		if next < len(others) && ctx.Err() == nil {
			id := others[next]
			told.Go(func() {
				answered, err := n.AnnounceTo(ctx, id, address, unseen)
				answers <- said{answered, err}
			})
			next++
			silent = time.After(announceStagger)
		}
		select {
		case <-silent:
		case a := <-answers:
			heard++
			switch {
			case a.err == nil:
				return nil
			case a.answered && isFinal(a.err):
				return a.err
			case errors.Is(last, api.OutcomeUnknown): // the member that has the change may still bring it through
			case a.answered || errors.Is(a.err, api.OutcomeUnknown):
				last = api.AsError(a.err)
			}
		}
	}
	return last
}

// isFinal reports whether every other member would refuse for the same reason.
func isFinal(err error) bool {
	return errors.Is(err, api.AddressTaken) || errors.Is(err, api.AddressInvalid) ||
		errors.Is(err, api.MemberNotFound) || errors.Is(err, api.NotClustered)
}

// A Lookout is a member that receives another member's address announcement.
type Lookout interface {
	// ReachAt fails unless this member reaches the member with that ID at address.
	ReachAt(ctx context.Context, id, address string) error
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// Announced is the other side of Announce. The member with that ID has proved that it has its key. Announced checks
// that it is reached at address, unless unseen is true, and then changes its row.
func Announced(ctx context.Context, l Lookout, id, address string, unseen bool, now time.Time) error {
	address, err := MemberAddress(address)
	if err != nil {
		return err
	}
	if !unseen {
		if err := l.ReachAt(ctx, id, address); err != nil {
			return err
		}
	}
	return proposeAddress(ctx, l, id, address, now)
}

func proposeAddress(ctx context.Context, store raftstore.Proposer, id, address string, now time.Time) error {
	_, err := raftstore.Propose(ctx, store, state.KindMemberAddress, now, nil, state.MemberAddress{ID: id, Address: address})
	return err
}
