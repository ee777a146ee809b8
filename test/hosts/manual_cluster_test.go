package hosts

import "testing"

// These tests run the transcripts of the README, the tutorial and the guides on the cluster.

func TestManualTutorial(t *testing.T) {
	newManual(t, "docs/tutorial.md").image().run()
}
