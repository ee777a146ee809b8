package membership

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func TestVerdictAboutALeavingMember(t *testing.T) {
	const s = time.Second
	tests := []struct {
		name string
		leaving
		want verdict
	}{
		{"it has just begun", leaving{majorityWithout: true}, verdictWait},
		{"it votes and is offline", leaving{majorityWithout: true, votes: true, offline: true, known: time.Hour}, verdictWait},
		{"it has no vote any more and is silent for a moment", leaving{majorityWithout: true, silent: leaveSilence - s}, verdictWait},
		{"it is silent", leaving{majorityWithout: true, silent: leaveSilence}, verdictDrop},
		{"it is offline", leaving{majorityWithout: true, offline: true}, verdictDrop},
		{"it answers and does not go", leaving{majorityWithout: true, known: leaveTime}, verdictDrop},
		{"others copy its images", leaving{majorityWithout: true, handsOver: true, offline: true, silent: leaveSilence, known: leaveTime}, verdictWait},
		{"others cannot copy its images", leaving{majorityWithout: true, handsOver: true, known: handOverTime}, verdictCancel},
		{"it leads", leaving{majorityWithout: true, leads: true, force: true, known: time.Hour}, verdictWait},
		{"forced", leaving{majorityWithout: true, votes: true, force: true}, verdictWait},
		{"forced and offline", leaving{majorityWithout: true, votes: true, force: true, offline: true}, verdictDrop},
		{"forced and silent", leaving{majorityWithout: true, votes: true, force: true, silent: forcedSilence}, verdictDrop},
		{"forced and slow", leaving{majorityWithout: true, votes: true, force: true, known: forcedTime}, verdictDrop},
		{"forced, and the others are no majority", leaving{votes: true, force: true, offline: true, known: time.Hour}, verdictWait},
		{"nobody can take over", leaving{leads: true, noSuccessor: noSuccessorTime}, verdictCancel},
		{"nobody could for a moment", leaving{leads: true, noSuccessor: noSuccessorTime - s}, verdictWait},
	}
	for _, tt := range tests {
		if got := tt.verdict(); got != tt.want {
			t.Errorf("%s: verdict %d, want %d", tt.name, got, tt.want)
		}
	}
}

// three runs f with the leader of a cluster of three voters that answer until stop is called.
func three(t *testing.T, f func(b *fixture, stop func())) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		stop := b.keepAnswering(2, 3)
		defer b.lead()()
		b.join(2)
		b.join(3)
		within(t, time.Second, "three voters", func() bool { return len(b.Servers()) == 3 && votersOf(b) == 3 })
		f(b, stop)
	})
}

func votersOf(b *fixture) (n int) {
	for _, s := range b.Servers() {
		if s.Voter {
			n++
		}
	}
	return n
}

func TestLeavingMemberGivesItsVoteAwayFirst(t *testing.T) {
	three(t, func(b *fixture, stop func()) {
		defer stop()
		b.apply(state.KindMemberRemove, state.MemberRemove{ID: b.member(3).ID})
		if ReadyToLeave(b.Local().View, b.member(3).ID) {
			t.Fatal("it may leave while it votes")
		}
		within(t, 2*time.Second, "no vote", func() bool { return ReadyToLeave(b.tables.View(), b.member(3).ID) })
		if text := Member(b.Local(), b.member(3), time.Now()).Message; text != "Being removed: waiting for it to leave" {
			t.Errorf("it shows %q", text)
		}
		if !Member(b.Local(), b.member(3), time.Now()).Removing || Member(b.Local(), b.member(2), time.Now()).Removing {
			t.Error("Removing does not tell the member that leaves from one that stays")
		}
		b.apply(state.KindMemberLeave, state.MemberLeave{ID: b.member(3).ID})
		within(t, 2*time.Second, "gone from Raft", func() bool { return len(b.Servers()) == 2 && votersOf(b) == 1 })
	})
}

func TestMemberLeavesWhenOthersHaveItsImages(t *testing.T) {
	three(t, func(b *fixture, stop func()) {
		defer stop()
		id, image := b.member(3).ID, strings.Repeat("a", 64)
		b.apply(state.KindImageCreate, state.ImageCreate{Image: state.Image{Project: api.DefaultProject, Fingerprint: image}, MemberID: id})
		b.apply(state.KindMemberRemove, state.MemberRemove{ID: id})
		time.Sleep(2 * leaveTime)
		if _, ok := b.tables.View().Member(id); !ok || ReadyToLeave(b.tables.View(), id) {
			t.Fatal("it may leave with the only copy of an image")
		}
		if text := Member(b.Local(), b.member(3), time.Now()).Message; text != "Being removed: waiting for its images to be replicated" {
			t.Errorf("it shows %q", text)
		}
		b.apply(state.KindImageFiles, state.ImageFiles{MemberID: b.member(2).ID, Has: []string{image}})
		if !ReadyToLeave(b.tables.View(), id) {
			t.Error("it may not leave")
		}
	})
}

func TestSilentMemberIsDroppedByTheLeader(t *testing.T) {
	for _, force := range []bool{false, true} {
		t.Run(fmt.Sprintf("force %v", force), func(t *testing.T) {
			three(t, func(b *fixture, stop func()) {
				stop()
				defer b.keepAnswering(2)()
				id := b.member(3).ID
				b.apply(state.KindMemberRemove, state.MemberRemove{ID: id, Force: force})
				within(t, leaveSilence+2*time.Second, "dropped", func() bool { _, ok := b.tables.View().Member(id); return !ok })
				if r, ok := b.tables.View().Removed(id); !ok || r.Graceful == force {
					t.Errorf("tombstone %+v", r)
				}
				within(t, 2*time.Second, "gone from Raft", func() bool { return len(b.Servers()) == 2 })
			})
		})
	}
}

// The quorum survives the loss of either of the two, because both answer; but not the loss of both.
func TestOneOfTwoSlowVotersIsDroppedByForce(t *testing.T) {
	three(t, func(b *fixture, stop func()) {
		defer stop()
		ids := []string{b.member(2).ID, b.member(3).ID}
		b.setLagging(2, true)
		b.setLagging(3, true)
		for _, id := range ids {
			b.apply(state.KindMemberRemove, state.MemberRemove{ID: id, Force: true})
		}
		left := func() (n int) {
			for _, id := range ids {
				if _, ok := b.tables.View().Member(id); ok {
					n++
				}
			}
			return n
		}
		within(t, forcedTime+2*time.Second, "one is dropped", func() bool { return left() == 1 })
		time.Sleep(forcedTime)
		if left() != 1 {
			t.Error("both are dropped")
		}
	})
}

func TestRemovalIsCalledOffWhenNobodyCanTakeOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		stop := b.keepAnswering(2)
		defer b.lead()()
		b.join(2)
		within(t, time.Second, "a stand-by", func() bool { return b.member(2).Role == state.RoleStandby })
		stop()
		b.apply(state.KindMemberRemove, state.MemberRemove{ID: b.member(1).ID})
		within(t, 30*time.Second, "offline", func() bool { return b.member(2).Offline })
		if b.member(1).Removal == nil {
			t.Fatal("called off too early")
		}
		within(t, noSuccessorTime+2*time.Second, "called off", func() bool { return b.member(1).Removal == nil })
	})
}

func TestMessageSaysWhatARemovalWaitsFor(t *testing.T) {
	tables := state.New()
	tables.SetServers([]state.Server{{ID: "a", Voter: true}, {ID: "b", Voter: true}, {ID: "c"}, {ID: "d"}})
	view := &raftstore.View{View: tables.View(), Leader: "a"}
	for id, want := range map[string]string{
		"a": "waiting for the leadership transfer",
		"b": "waiting for another member to be promoted",
		"c": "waiting for it to leave",
		"d": "waiting for the leader to drop it",
	} {
		if got := removalStep(view, &state.Member{ID: id, Offline: id == "d"}); got != want {
			t.Errorf("%s: %q, want %q", id, got, want)
		}
	}
}

func TestRequestThatWaitsTooLongSaysThatTheRemovalGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.join(2)
		service := NewAdmissions(envOf(b), b, nil, nil, nil, Settings{})
		err := service.RemoveMember(t.Context(), "node2", false, false, nil)
		requireReason(t, err, api.Timeout)
		if !strings.HasPrefix(err.Error(), `Member "node2" is still being removed: waiting for `) {
			t.Errorf("says %q", err)
		}
		if b.member(2).Removal == nil {
			t.Error("it does not go on")
		}
	})
}

func TestOnlyAMemberOfAClusterThatWorksIsNotReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.join(2)
		view, id := b.Local().View, b.member(2).ID
		for _, tt := range []struct {
			removed, working, force bool
			id                      string
			want                    api.Reason
		}{
			{false, true, false, id, api.Conflict},
			{false, true, true, id, api.Conflict},
			{false, false, false, id, api.NoQuorum},
			{false, false, true, id, ""},
			{true, true, false, id, ""},
			{true, false, false, id, ""},
			{false, true, false, "unknown", ""},
		} {
			err := MayReset(view, tt.id, tt.removed, tt.working, tt.force)
			if tt.want == "" && err != nil {
				t.Errorf("%+v: %v", tt, err)
			} else if tt.want != "" {
				requireReason(t, err, tt.want)
			}
		}
		requireReason(t, MayReset(state.New().View(), id, true, false, true), api.NotClustered)
	})
}

// A lostReply is a store whose proposals have an unknown outcome. After the first, its reads fail with readErr.
type lostReply struct {
	*fixture
	readErr     error
	hasProposed bool
}

func (s *lostReply) Propose(context.Context, state.Command) (state.Result, error) {
	s.hasProposed = true
	return state.Result{}, api.OutcomeUnknown
}

func (s *lostReply) Read(ctx context.Context) (*raftstore.View, error) {
	if s.hasProposed && s.readErr != nil {
		return nil, s.readErr
	}
	return s.fixture.Read(ctx)
}

func TestRemovalWithALostReplySucceedsOnlyIfItHasRemovedThisMember(t *testing.T) {
	for name, tt := range map[string]struct {
		member        string
		rotate        bool
		readErr, want error
	}{
		"this member is removed":      {"node1", false, api.MemberRemoved, nil},
		"this member is still in":     {"node1", false, nil, api.OutcomeUnknown},
		"the quorum is lost":          {"node1", false, api.NoQuorum, api.OutcomeUnknown},
		"the rotation is unconfirmed": {"node1", true, api.MemberRemoved, api.OutcomeUnknown},
		"the request was for another": {"node2", false, api.MemberRemoved, api.OutcomeUnknown},
	} {
		b := newFixture(t)
		b.join(2)
		service := NewAdmissions(envOf(&lostReply{fixture: b, readErr: tt.readErr}), b, nil, nil, nil, Settings{})
		if err := service.RemoveMember(t.Context(), tt.member, false, tt.rotate, nil); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}
