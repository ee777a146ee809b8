//go:build !race

// These repetitions take minutes under the race detector, with which the same tests run without the lag.

package entities_test

import (
	"testing"

	"incusd/internal/clustertest/fixture"
)

//test:long
func TestWithLaggingFollowers(t *testing.T) {
	fixture.RepeatWithLag(t,
		TestOverlayFollowsInstancesAndMembers,
	)
}
