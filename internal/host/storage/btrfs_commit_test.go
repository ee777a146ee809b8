package storage

import (
	"os"
	"testing"
	"time"
)

// The second commit of each pair is requested while the first one is in progress. The periodic commit is too rare to end its wait.
func TestCommitThatOverlapsAnotherDoesNotWaitForThePeriodicOne(t *testing.T) {
	m, _ := newTestManager(t)
	requireDriver(t, m, "btrfs")
	disk := onBtrfs(t)
	mustRun(t, "mount", "-o", "remount,commit=300", disk)
	dir, err := openDir(disk)
	must(t, err)
	defer dir.Close()
	for pair := range 60 {
		results := make(chan error, 2)
		for _, delay := range []time.Duration{0, time.Duration(pair) * 100 * time.Microsecond} {
			time.AfterFunc(delay, func() {
				if _, err := os.MkdirTemp(disk, ""); err != nil {
					results <- err
					return
				}
				results <- commitTransaction(dir)
			})
		}
		for range 2 {
			select {
			case err := <-results:
				must(t, err)
			case <-time.After(time.Minute):
				t.Fatalf("a commit of pair %d has not begun", pair)
			}
		}
	}
}
