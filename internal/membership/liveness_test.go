package membership

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// countedFixture counts the reads of the state. The liveness loop makes one in each pass.
type countedFixture struct {
	*fixture
	reads atomic.Int64
}

func (b *countedFixture) Local() *raftstore.View {
	b.reads.Add(1)
	return b.fixture.Local()
}

// trackLivenessOf runs only the liveness loop of a new term, until the test ends.
func trackLivenessOf(b *fixture) *countedFixture {
	counted := &countedFixture{fixture: b}
	term := &term{Leader: NewLeader(envOf(counted), b, Settings{}), start: time.Now()}
	go term.trackLiveness(b.t.Context())
	return counted
}

func TestLivenessIsCheckedOncePerSecondWhileAllMembersAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.join(2)
		defer b.keepAnswering(2)()
		counted := trackLivenessOf(b)
		<-time.After(time.Minute)
		if passes := counted.reads.Load(); passes < 59 || passes > 63 {
			t.Errorf("%d passes in a minute", passes)
		}
	})
}

func TestMemberIsOfflineAtTheThresholdWheneverItFallsSilent(t *testing.T) {
	for phase := time.Duration(0); phase < time.Second; phase += 130 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			b := newFixture(t)
			b.set("cluster.offline_threshold", "11")
			b.join(2)
			stop := b.keepAnswering(2)
			trackLivenessOf(b)
			<-time.After(5*time.Second + phase)
			stop()
			b.admit(3) // it never answers
			b.apply(state.KindMemberActivate, state.MemberActivate{ID: "id-3"})
			<-time.After(10900 * time.Millisecond)
			if b.member(2).Offline || b.member(3).Offline {
				t.Fatal("offline before the threshold")
			}
			within(t, 210*time.Millisecond, "offline", func() bool { return b.member(2).Offline && b.member(3).Offline })
		})
	}
}

// Raft reports only the first answer after a silence, and that may precede the term.
func TestOfflineMemberReturnsWithoutAWakeUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.join(2)
		b.apply(state.KindMemberLiveness, state.MemberLiveness{Changes: []state.LivenessChange{{ID: "id-2", Offline: true}}})
		<-time.After(10 * time.Millisecond)
		trackLivenessOf(b)
		defer b.keepAnswering(2)()
		within(t, 160*time.Millisecond, "online", func() bool { return !b.member(2).Offline })
	})
}
