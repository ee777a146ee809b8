package doctor

import (
	"strings"
	"testing"
)

func TestSnapshotsAreNamedIfTheyFillThePool(t *testing.T) {
	sizes := map[string]int64{"volume v": 24e6, "instance hog": 5e6}
	for used, want := range map[int64]string{
		40e6:  "volume v (24.00MB), instance hog (5.00MB)",
		329e6: "snapshots and other data (300.00MB), volume v (24.00MB), instance hog (5.00MB)",
	} {
		if got := strings.Join(largest(sizes, used), ", "); got != want {
			t.Errorf("with %d bytes in use: got %q, want %q", used, got, want)
		}
	}
}
