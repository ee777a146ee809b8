package membership

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// beginInstallation starts an upgrade of one member, and takes it to the step install.
func (b *fixture) beginInstallation(n int) {
	b.t.Helper()
	order := state.RolloutOrder{ID: "r1", Action: api.RolloutUpgrade}
	b.apply(state.KindRolloutStart, state.RolloutStart{RolloutOrder: order, Members: []string{b.member(n).ID}})
	b.reportStep(state.StepDone)
	b.reportStep(state.StepDone)
}

func (b *fixture) reportStep(outcome string) {
	b.t.Helper()
	r, _ := b.tables.View().Rollout()
	b.apply(state.KindRolloutReport, state.RolloutReport{ID: r.ID, Attempt: r.Attempt, Outcome: outcome, Text: "text", Hint: "hint"})
}

func TestInstallingMemberHandsItsVoteOverAndIsNotHealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.set("cluster.healing_threshold", "60")
		defer b.keepAnswering(3, 4)()
		stop := b.keepAnswering(2)
		defer b.lead()()
		b.join(2)
		b.join(3)
		within(t, 5*time.Second, "node2 votes", func() bool { return b.member(2).Role == state.RoleVoter })
		b.join(4)
		b.beginInstallation(2)
		within(t, 5*time.Second, "node4 has the vote of node2", func() bool {
			return b.member(4).Role == state.RoleVoter && b.member(2).Role != state.RoleVoter
		})
		stop()
		<-time.After(3 * time.Minute)
		synctest.Wait()
		if m := b.member(2); !m.Offline || m.Maintenance != "" {
			t.Fatalf("during the installation it is offline: %v, %q", m.Offline, m.Maintenance)
		}
		b.reportStep(state.StepAbandoned)
		<-time.After(3 * time.Minute)
		synctest.Wait()
		if m := b.member(2); m.Maintenance != "" {
			t.Fatalf("after the installation was given up, it is %s", m.Maintenance)
		}
		stop = b.keepAnswering(2)
		within(t, 5*time.Second, "node2 returns", func() bool { return !b.member(2).Offline })
		b.reportStep(state.StepDone)   // the last gate
		<-time.After(11 * time.Minute) // its probation
		stop()
		within(t, 2*time.Minute, "healed at its next failure", func() bool { return b.member(2).Maintenance == state.MaintenanceEvacuated })
	})
}

func TestFailedRolloutRaisesAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		defer b.lead()()
		warnings := func() int { return len(b.tables.View().OpenWarnings(state.WarnRollout)) }
		b.beginInstallation(1)
		b.reportStep(state.StepFailed)
		within(t, 5*time.Second, "a warning", func() bool { return warnings() == 1 })
		b.apply(state.KindRolloutControl, state.RolloutControl{Action: api.RolloutResume})
		within(t, 5*time.Second, "the warning is resolved", func() bool { return warnings() == 0 })
	})
}

// No command can hold a format that is older than this build's, because rollouts need the newest one. The test restores such rows.
func TestUpgradeIsNotFinishedWhileARolloutHoldsTheFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBedThatKnows(t, state.CommandVersion-1)
		setHold := func(held bool) {
			var snapshot bytes.Buffer
			if err := b.tables.View().Persist(&snapshot); err != nil {
				t.Fatal(err)
			}
			lines := slices.DeleteFunc(slices.Collect(strings.Lines(snapshot.String())), func(line string) bool {
				return strings.HasPrefix(line, `{"sha256"`) || strings.HasPrefix(line, `{"table":"rollout"`)
			})
			rows := strings.Join(lines, "") + fmt.Sprintf(`{"table":"rollout","record":{"id":"r1","held":%t}}`+"\n", held)
			if err := b.tables.Restore(strings.NewReader(fmt.Sprintf("%s{\"sha256\":\"%x\"}\n", rows, sha256.Sum256([]byte(rows))))); err != nil {
				t.Fatal(err)
			}
		}
		setHold(true)
		defer b.lead()()
		<-time.After(time.Minute)
		synctest.Wait()
		if entries := strings.Join(b.takeEntries(), " "); strings.Contains(entries, state.KindClusterUpgrade) {
			t.Fatalf("the leader has proposed %s", entries)
		}
		setHold(false)
		within(t, time.Second, "the new format", func() bool { return b.tables.View().CommandVersion() == state.CommandVersion })
	})
}
