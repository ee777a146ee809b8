package clustertest_test

import (
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
)

// TestWithLaggingFollowers repeats tests of instances, images, moves and replicas in clusters whose followers lag. Any test
// that uses withContainers or one of the beds qualifies, unless it measures a duration or counts members.
func TestWithLaggingFollowers(t *testing.T) {
	for _, test := range []func(*testing.T){
		// Instances.
		TestInstancesSpreadOverTheMembersAndAnswerThroughEach,
		TestInstancesRestartAfterAPowerCutAndAnEvacuation,
		TestFailedStartRollsTheDesiredStateBack,
		TestAutorestartRestartsAnExitedInstance,
		TestForcedStopSupersedesAHungStop,
		TestProfileChangesReachRunningContainersOfAllMembers,
		TestLocalDecisionsSurviveAPowerCutAndAreWrittenBack,
		TestCopyIsPlacedOnTheTargetOrTheLeastLoadedMember,
		TestRebuildIsAtomicAcrossCrashes,
		TestInterruptedCopyLeavesNoSnapshots,
		TestOverlayFollowsInstancesAndMembers,

		// Images.
		TestImportReturnsWhenTheImageHasItsCopies,
		TestFirstLaunchFromARemoteImage,

		// Moves.
		TestFailedOrCancelledMoveLeavesTheContainerRunningOnItsSource,
		TestInstanceAndVolumeMoveBetweenPoolsAndProjects,
		TestSourceDoesNotStartFromAReplicaOlderThanTheMove,
		TestEvacuationFollowsItsPlanAndRestoreUndoesIt,

		// Replicas.
		TestSnapshotRestoreKeepsTheReplication,
		TestHolderPassesOnItsReplicaBeforeItLeaves,
		TestTakeoverKeepsTheOwnersWritesAndReversesTheRoles,
	} {
		_, name, _ := strings.Cut(runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name(), ".Test")
		t.Run(name, test)
	}
}

func followersLag(t testing.TB) bool { return strings.HasPrefix(t.Name(), "TestWithLaggingFollowers/") }

// sizeForLag returns how many members a test needs that uses size of them. Lagging members need another one as their leader.
func sizeForLag(t *testing.T, size int) int {
	if followersLag(t) {
		return max(size, 3)
	}
	return size
}

// applyLag makes all followers lag, if the test is part of TestWithLaggingFollowers. Members beyond the first size get no
// instances, and the last of them leads.
func applyLag(c *clustertest.Cluster, size int) {
	c.T.Helper()
	if !followersLag(c.T) {
		return
	}
	withRoles(c, voters("m1", "m2", "m3"))
	all := c.Servers()
	for _, extra := range all[size:] {
		put := map[string]any{"config": api.ConfigMap{"scheduler.instance": "manual"}}
		if err := extra.Do(c.Context(), "PATCH", "/1.0/cluster/members/"+extra.Host, put, nil); err != nil {
			c.T.Fatal(err)
		}
	}
	if size < len(all) {
		if err := all[0].Do(c.Context(), "POST", "/internal/cluster/transfer-leader", api.ClusterLeader{Member: "m3"}, nil); err != nil {
			c.T.Fatal(err)
		}
	}
	c.RequireConverged()
	c.Timeout = 3 * time.Minute
	for _, s := range all {
		s.Lag(lag)
	}
}
