package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/state"
)

func TestUpgradeIsFinishedWhenTheLastMemberRunsTheNewBuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBedThatKnows(t, 1)
		b.setBuild(2, state.MinCommandVersion-1)
		version := func() int { return b.tables.View().CommandVersion() }
		b.join(2) // before a member leads: a leader that was alone would finish the upgrade at once
		stop := b.keepAnswering(2)
		defer b.lead()()
		<-time.After(time.Minute)
		if got := version(); got != 1 {
			t.Fatalf("version %d while a member runs an older build", got)
		}
		// The member stops to be upgraded. Nobody knows which build it will come back with.
		stop()
		<-time.After(10 * time.Second)
		b.setBuild(2, state.MinCommandVersion)
		<-time.After(time.Minute)
		if got := version(); got != 1 {
			t.Fatalf("version %d while a member does not answer", got)
		}
		defer b.keepAnswering(2)()
		within(t, time.Second, "the format of the last release", func() bool { return version() == state.MinCommandVersion })
		b.setBuild(2, state.CommandVersion)
		within(t, time.Second, "all members know the new version", func() bool { return version() == state.CommandVersion })
	})
}
