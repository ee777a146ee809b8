package backups_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestBackupReadsAllFilesAfterAWeekARestartOrAChangeOfItsVolumes(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		requireNewSeries := func(after string) {
			t.Helper()
			first, second := c.backUp("web").ID, c.backUp("web").ID
			if a, b := c.Restic.Parent(repositoryURL, first), c.Restic.Parent(repositoryURL, second); a != "" || b != first {
				t.Errorf("after %s, the backup %s has the parent %q, and the next one %q", after, first, a, b)
			}
		}
		requireNewSeries("the creation")
		c.first.Stop()
		c.must(c.first.Start())
		c.use(c.first)
		requireNewSeries("a restart")
		detach := map[string]any{"devices": map[string]api.ConfigMap{"data": {"type": "none"}}}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/web", detach, nil))
		requireNewSeries("the detachment of a volume")
		c.skip(7 * 24 * time.Hour)
		requireNewSeries("a week")
	})
}
