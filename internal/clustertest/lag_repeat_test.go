//go:build !race

// These repetitions take minutes under the race detector, with which the same tests run without the lag.

package clustertest_test

import (
	"reflect"
	"runtime"
	"strings"
	"testing"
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
