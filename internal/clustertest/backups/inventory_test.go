package backups_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/backups"
)

// holdOnce returns a failpoint handler that closes caught when a point is first reached, and then waits for release.
func holdOnce(point string, caught, release chan struct{}) func(string) error {
	var isUsed atomic.Bool
	return func(reached string) error {
		if reached == point && isUsed.CompareAndSwap(false, true) {
			close(caught)
			<-release
		}
		return nil
	}
}

func (c *cluster) forget(all ...api.OffsiteBackup) {
	c.t.Helper()
	for _, b := range all {
		c.must(c.Restic.Forget(c.Context(), direct, []string{b.ID}))
	}
}

func TestEveryVanishedBackupFailsTheVerificationUntilItIsAcknowledged(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.launch("default", "gone", "other")
		first, second, ofDeleted := c.backUp("web"), c.backUp("web"), c.backUp("gone")
		rewritten := c.backUp("web")
		c.backUp("web")
		c.deleteInstance("gone")
		c.deleteVolume("other")
		c.Restic.Redate(repositoryURL, rewritten.ID, rewritten.CreatedAt)
		c.forget(first, second, ofDeleted)
		for _, verify := range []func() error{func() error { return c.act(api.RepositoryVerify) }, c.tryRestores} {
			requireReason(t, verify(), api.Conflict, "3 backups vanished", first.ID[:8], second.ID[:8], ofDeleted.ID[:8], `"gone"`)
			c.must(c.act(api.RepositoryPrune))
		}
		c.skip(0)
		if warning := c.warning(state.WarnBackupRepository); !strings.Contains(warning, "repo acknowledge offsite") {
			t.Errorf("the warning is %q", warning)
		}
		c.must(c.act(api.RepositoryAcknowledge))
		c.must(c.tryRestores())
		c.skip(0)
		if warning := c.warning(state.WarnBackupRepository); strings.Contains(warning, "vanished") {
			t.Errorf("the warning is %q", warning)
		}
	})
}

func TestBackupsThatARepositoryAlreadyHasAreWatchedToo(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		old := c.backUp("web")
		c.backUp("web")
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsRepository: ""})
		c.must(c.api.RemoveBackupRepository(c.Context(), "offsite"))
		c.addRepository(nil)
		c.skip(0)
		c.forget(old)
		requireReason(t, c.act(api.RepositoryVerify), api.Conflict, old.ID[:8])
	})
}

func TestBackupThatOverlapsAMoveIsRecorded(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		caught, release := make(chan struct{}), make(chan struct{})
		c := newCluster(t, 2, clustertest.OnFailpoint(holdOnce(backups.PointUploaded, caught, release)))
		op, err := c.api.CreateOffsiteBackup(c.Context(), "offsite", c.status(c.api, "web").SubjectID)
		c.must(err)
		c.awaitClosed(caught)
		c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web/state", api.InstanceStatePut{Action: "stop", Force: true}))
		c.must(c.first.Run(c.Context(), "POST", "/1.0/instances/web?target=m1", api.InstancePost{Migration: true}))
		close(release)
		c.must(c.await(c.api)(op, nil))
		for _, name := range []string{"web", "data"} {
			if status := c.status(c.api, name); status.LastBackupAt.IsZero() {
				t.Errorf("the status is %+v", status)
			}
		}
		c.forget(c.backups(c.api, "web")...)
		requireReason(t, c.act(api.RepositoryVerify), api.Conflict, "is missing", "1 backup vanished")
	})
}

func TestInterruptedDeletionRaisesNoAlarmAndHidesNoLoss(t *testing.T) {
	for _, point := range []string{backups.PointUnlisted, backups.PointForgotten} {
		for _, request := range []string{"prune", "delete"} {
			t.Run(point+" "+request, func(t *testing.T) {
				fixture.Virtual(t, func(t *testing.T) {
					caught, release := make(chan struct{}), make(chan struct{})
					c := newCluster(t, 1, clustertest.OnFailpoint(holdOnce(point, caught, release)))
					c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=2"})
					doomed, _, latest := c.backUp("web"), c.backUp("web"), c.backUp("web")
					var err error
					if request == "delete" {
						doomed = latest
						_, err = c.api.DeleteOffsiteBackups(c.Context(), "offsite", []string{doomed.ID})
					} else {
						_, err = c.api.RunOnBackupRepository(c.Context(), "offsite", api.BackupRepositoryStatePost{Action: request})
					}
					c.must(err)
					c.awaitClosed(caught)
					fixture.KillBlocked(c.Cluster, c.first, release)
					c.first.MustStart()
					c.must(c.act(api.RepositoryVerify))

					isLeft := c.isListed(doomed)
					c.forget(doomed)
					if err := c.act(api.RepositoryVerify); errors.Is(err, api.Conflict) != isLeft {
						t.Errorf("the backup was left: %t; after its loss, the verification returns %v", isLeft, err)
					}
				})
			})
		}
	}
}

func TestRebuiltClusterDoesNotMissWhatItsPredecessorHasDeleted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
		first := c.backUp("web")
		c.backUp("web")
		c.Advance(time.Second)
		c.must(c.act(api.RepositoryBackUpCluster))
		c.must(c.act(api.RepositoryPrune))
		c.rebuildFromKit(first.SubjectID)
		c.resume()
		c.must(c.act(api.RepositoryVerify))
	})
}
