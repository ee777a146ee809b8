package backups_test

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/backups"
)

const repositoryPath = "/1.0/backup-repositories/offsite"

func TestRepositoryIsInitializedOnlyWhenAddedAndKeepsItsSecrets(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		add := func(name string, connection api.BackupConnection) error {
			return c.api.AddBackupRepository(c.Context(), api.BackupRepositoriesPost{Name: name, Connection: connection})
		}
		requireReason(t, add("again", connection), api.Conflict, `"offsite"`)
		requireReason(t, add("wrong", api.BackupConnection{URL: repositoryURL, Password: "wrong"}), api.RepositoryFailed, "password")
		requireReason(t, add("program", api.BackupConnection{URL: "rclone:x", Password: "p"}), api.BadRequest)
		var opened atomic.Int32
		c.Restic.SetHook(func(_ context.Context, method string, r restic.Repository) error {
			if method == "Open" && opened.Add(1) == 2 {
				return api.Errorf(api.Unavailable, "not mounted")
			}
			return nil
		})
		requireReason(t, add("local", api.BackupConnection{URL: "/srv/backups", Password: "p"}), api.RepositoryFailed, `"m2"`, "not mounted")
		requireReason(t, c.api.ConnectBackupRepository(c.Context(), "offsite", api.BackupConnection{URL: "/srv/backups", Password: "p"}), api.Conflict)
		requireReason(t, c.api.RemoveBackupRepository(c.Context(), "offsite"), api.InUse, "web")

		c.Restic.Remove(repositoryURL)
		requireReason(t, c.tryBackUp(c.api, "web"), api.RepositoryFailed, "no repository")
		c.skip(0)
		for _, path := range []string{repositoryPath, "/1.0/warnings?recursion=1", "/1.0/backup-status", "/internal/cluster/log"} {
			var shown json.RawMessage
			c.must(c.first.Do(c.Context(), "GET", path, nil, &shown))
			if text := string(shown); strings.Contains(text, "hunter2") || strings.Contains(text, connection.Password) {
				t.Errorf("%s shows a secret: %s", path, text)
			}
		}
		if !strings.Contains(c.warning(state.WarnBackupRepository), "repo confirm") || !strings.Contains(c.warning(state.WarnBackup), "no repository") {
			t.Errorf("the warnings are %q and %q", c.warning(state.WarnBackupRepository), c.warning(state.WarnBackup))
		}
	})
}

func TestScheduleContinuesAcrossARenameAndAMoveAndRetentionThinsIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.launch("default", "gone", "other")
		c.set("/1.0/instances/gone", api.ConfigMap{api.BackupsKeep: "last=1"})
		c.backUp("gone")
		c.backUp("gone")
		c.deleteInstance("gone")
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "0 * * * *", api.BackupsKeep: "last=2"})
		c.skip(time.Hour)
		c.skip(3 * time.Hour) // one backup serves all missed runs
		before := c.backups(c.api, "web")
		c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web/state", api.InstanceStatePut{Action: "stop", Force: true}))
		c.must(c.first.Run(c.Context(), "POST", "/1.0/instances/web", api.InstancePost{Name: "www"}))
		c.must(c.first.Run(c.Context(), "POST", "/1.0/instances/www?target=m1", api.InstancePost{Migration: true}))
		c.skip(time.Hour)
		after := c.backups(c.api, "www")
		if len(before) != 2 || len(after) != 1 || after[0].SubjectID != before[0].SubjectID {
			t.Fatalf("the backups are %+v and %+v", before, after)
		}

		c.set(repositoryPath, api.ConfigMap{"append_only": "true"})
		requireReason(t, c.act(api.RepositoryPrune), api.Conflict, "append-only")
		c.set(repositoryPath, api.ConfigMap{"append_only": ""})
		requireReason(t, c.act(api.RepositoryPrune), api.Conflict, "clocks") // the members report their virtual time
		c.set("/1.0/instances/www", api.ConfigMap{api.BackupsSchedule: "@never"})
		c.ahead.Store(0)
		c.must(c.act(api.RepositoryPrune))
		if web, www, gone := c.backups(c.api, "web"), c.backups(c.api, "www"), c.backups(c.api, "gone"); len(web) != 1 || len(www) != 1 || len(gone) != 2 {
			t.Fatalf("the retention has left %d, %d and %d backups", len(web), len(www), len(gone))
		}
		c.must(c.await(c.api)(c.api.DeleteOffsiteBackups(c.Context(), "offsite", []string{c.backups(c.api, "gone")[0].ID})))
		if left := c.backups(c.api, "gone"); len(left) != 1 {
			t.Errorf("left: %+v", left)
		}
	})
}

func TestFailedBackupRaisesAWarningUntilOneSucceeds(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		webhook := fixture.NewWebhook(c.Cluster)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "0 * * * *"})
		c.skip(0)
		var attempts atomic.Int32
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			if method != "Backup" {
				return nil
			}
			attempts.Add(1)
			return api.Errorf(api.DiskFull, "the repository is full")
		})
		c.skip(time.Hour)
		c.skip(0)
		if warning := c.warning(state.WarnBackup); !strings.Contains(warning, "is full") || attempts.Load() > 2 {
			t.Fatalf("after %d attempts the warning is %q", attempts.Load(), warning)
		}
		c.Restic.SetHook(nil)
		c.Settles(4*time.Minute, "the warning is resolved", func() error { return fixture.CheckEqual(c.warning(state.WarnBackup), "") })
		webhook.AwaitOne("warning-resolved", "type", state.WarnBackup)
		message := fmt.Sprint(webhook.AwaitOne("warning-created", "type", state.WarnBackup).Context["message"])
		if !strings.Contains(message, "web") || !strings.Contains(message, "is full") {
			t.Errorf("the webhook has the message %q", message)
		}
	})
}

func TestBackupOfAnOfflineMemberIsOverdueUntilItHasCaughtUp(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "0 * * * *"})
		fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
		awaitOverdue := func(want bool) {
			t.Helper()
			c.Eventually("the warning follows", func() error {
				// The request wakes the coordinator, which saves the wait for the next minute.
				err := c.confirmKit()
				if warning := c.warning(state.WarnBackup); strings.Contains(warning, "overdue") != want {
					return fmt.Errorf("the warning is %q", warning)
				}
				return err
			})
		}
		c.owner.Kill()
		c.ahead.Add(int64(7*time.Hour + time.Minute))
		awaitOverdue(true)
		c.owner.MustStart()
		awaitOverdue(false)
	})
}

//test:long
func TestCrashAtEachStepLosesNoBackupAndTheWorkIsRepeated(t *testing.T) {
	for _, point := range []string{backups.PointCaptured, backups.PointUploaded, backups.PointChecked, backups.PointRetained} {
		for _, victim := range []string{"worker", "leader"} {
			t.Run(point+" "+victim, func(t *testing.T) {
				fixture.Virtual(t, func(t *testing.T) {
					var armed atomic.Bool
					caught, release := make(chan struct{}), make(chan struct{})
					c := newCluster(t, 3, clustertest.OnFailpoint(func(reached string) error {
						if reached == point && armed.CompareAndSwap(true, false) {
							close(caught)
							<-release
						}
						return nil
					}))
					good := c.backUp("web")
					c.write("web", "data", "two")
					armed.Store(true)
					c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "5 * * * *", api.BackupsKeep: "last=5"})
					c.set(repositoryPath, api.ConfigMap{"maintenance.schedule": "3 * * * *"})
					c.ahead.Add(int64(10 * time.Minute))
					c.awaitClosed(caught)
					killed := map[string]*clustertest.Server{backups.PointCaptured: c.owner, backups.PointUploaded: c.owner}[point]
					if killed == nil {
						killed = c.first
					}
					if victim == "leader" {
						killed = c.Leader()
					}
					fixture.KillBlocked(c.Cluster, killed, release)
					c.Advance(15 * time.Second) // the member stays down
					killed.MustStart()
					c.skip(state.BackupWindowTime)
					c.skip(0)

					history := c.backups(c.api, "web")
					r, _, err := c.api.BackupRepository(c.Context(), "offsite")
					c.must(err)
					if len(history) < 2 || history[0].ID != good.ID || r.CheckedAt.IsZero() || len(r.Problems) != 1 || c.status(c.api, "web").Problem != "" {
						t.Fatalf("the backups are %+v, and the repository is %+v", history, r)
					}
					c.must(c.restore(history[len(history)-1], api.OffsiteRestorePost{Name: "copy", Copy: true}))
					c.requireContent("copy", "copy-data", "two two")
					c.must(fixture.CheckRunning(c.owner, "web"))
				})
			})
		}
	}
}

func TestDamageSuspendsTheRetentionUntilAllDataHavePassedACheck(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
		c.backUp("web")
		c.backUp("web")
		c.Restic.SetDamaged(repositoryURL, true)
		c.set(repositoryPath, api.ConfigMap{"maintenance.schedule": "*/5 * * * *"})
		c.skip(5 * time.Minute)
		c.Restic.SetDamaged(repositoryURL, false) // the next check reads another part
		c.skip(5 * time.Minute)
		c.skip(5 * time.Minute)
		if n, warning := len(c.backups(c.api, "web")), c.warning(state.WarnBackupRepository); n != 2 || !strings.Contains(warning, "damage") {
			t.Fatalf("%d backups are left, and the warning is %q", n, warning)
		}
		var warnings []string
		warned := c.first.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		defer warned.Close()
		c.must(c.tryBackUp(warned, "web"))
		if !strings.Contains(strings.Join(warnings, "\n"), "is damaged") {
			t.Errorf("a backup into the damaged repository warns of %q", warnings)
		}

		verify := api.BackupRepositoryStatePost{Action: api.RepositoryVerify, Restore: true}
		c.must(c.await(c.api)(c.api.RunOnBackupRepository(c.Context(), "offsite", verify)))
		c.must(c.confirmKit())
		c.skip(5 * time.Minute)
		r, _, err := c.api.BackupRepository(c.Context(), "offsite")
		c.must(err)
		if n := len(c.backups(c.api, "web")); n != 1 || r.RestoreTestedAt.IsZero() || c.warning(state.WarnBackupRepository) != "" {
			t.Errorf("%d backups are left, and the repository is %+v", n, r)
		}
		if left, _ := filepath.Glob(filepath.Join(c.first.Dir(), "storage-pools", "local", "custom", "[^.]*")); len(left) != 1 {
			t.Errorf("the trial restore has left %v", left)
		}
	})
}

func TestBackupWaitsForMaintenanceAndCanBeCancelled(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.EventuallyWithin(time.Minute, "the first backup of the cluster state", poll.True(func() bool { return len(c.backups(c.api, "")) > 0 }))
		finish := make(chan struct{})
		c.Restic.SetHook(func(ctx context.Context, method string, _ restic.Repository) error {
			if method == "Check" {
				select {
				case <-finish:
				case <-ctx.Done():
				}
			}
			return nil
		})
		_, err := c.api.RunOnBackupRepository(c.Context(), "offsite", api.BackupRepositoryStatePost{Action: api.RepositoryVerify})
		c.must(err)
		c.Advance(state.BackupWindowTime + time.Second) // the maintenance has to extend its window
		id := c.status(c.api, "web").SubjectID
		cancelled, err := c.api.CreateOffsiteBackup(c.Context(), "offsite", id)
		c.must(err)
		c.requireRunning(time.Second, cancelled)
		requireReason(t, c.tryBackUp(c.api, "web"), api.InUse)
		c.must(c.first.Do(c.Context(), "DELETE", "/1.0/operations/"+cancelled.ID, nil, nil))
		if c.await(c.api)(cancelled, nil) == nil {
			t.Error("the cancelled backup has succeeded")
		}
		waiting, err := c.api.CreateOffsiteBackup(c.Context(), "offsite", id)
		c.must(err)
		c.requireRunning(time.Minute, waiting)
		if n, problem := len(c.backups(c.api, "web")), c.status(c.api, "web").Problem; n != 0 || problem != "" {
			t.Fatalf("there are %d backups, and the problem %q", n, problem)
		}
		close(finish)
		c.must(c.await(c.api)(waiting, err))
	})
}
