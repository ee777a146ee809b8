package backups_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// direct is the repository for a test that changes it behind the cluster's back.
var direct = restic.Repository{URL: repositoryURL, Password: connection.Password}

// rare is a schedule that has no run during a test.
const rare = "0 0 1 7 *"

// defaultOf returns the ID of a subject's default backup; "" if it has none.
func (c *cluster) defaultOf(subject string) (id string) {
	c.t.Helper()
	all, err := c.api.OffsiteBackups(c.Context(), "offsite", true)
	c.must(err)
	for _, b := range all {
		if slices.Contains(b.DefaultFor, subject) {
			if id != "" {
				c.t.Fatalf("%s has several defaults in %+v", subject, all)
			}
			id = b.ID
		}
	}
	return id
}

func (c *cluster) requireDefault(subject string, want api.OffsiteBackup) {
	c.t.Helper()
	if got := c.defaultOf(subject); got != want.ID {
		c.t.Fatalf("the default is %.8s, want %.8s, of %+v", got, want.ID, c.backups(c.api, want.Name))
	}
}

func (c *cluster) isListed(b api.OffsiteBackup) bool {
	return slices.ContainsFunc(c.backups(c.api, b.Name), func(other api.OffsiteBackup) bool { return other.ID == b.ID })
}

func (c *cluster) tryRestores() error {
	return c.await(c.api)(c.api.RunOnBackupRepository(c.Context(), "offsite",
		api.BackupRepositoryStatePost{Action: api.RepositoryVerify, Restore: true}))
}

func (c *cluster) detach() {
	c.t.Helper()
	c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"devices": map[string]api.ConfigMap{"data": {"type": "none"}}}, nil))
}

func TestSpoiledBackupIsNoticedSkippedNotCountedAndReplaced(t *testing.T) {
	for defect, spoil := range map[string]func(c *cluster, id string){
		"missing":           func(c *cluster, id string) { c.must(c.Restic.Forget(c.Context(), direct, []string{id})) },
		api.BackupTruncated: func(c *cluster, id string) { c.Restic.Truncate(repositoryURL, id, "root/rootfs/file") },
		api.BackupInFuture:  func(c *cluster, id string) { c.Restic.Redate(repositoryURL, id, time.Now().AddDate(10, 0, 0)) },
	} {
		t.Run(defect, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newCluster(t, 1)
				c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
				good := c.backUp("web")
				taken := c.status(c.api, "web").LastBackupAt
				spoil(c, c.backUp("web").ID)
				c.requireDefault(good.SubjectID, good)
				c.requireDefault(good.Volumes[0].SubjectID, good)

				c.must(c.act(api.RepositoryPrune))
				if status := c.status(c.api, "web"); !c.isListed(good) || !status.LastBackupAt.Equal(taken) || !strings.Contains(status.Problem, defect) {
					t.Fatalf("the status is %+v, and the backups are %+v", status, c.backups(c.api, "web"))
				}
				c.awaitWarning(state.WarnBackup, true)
				requireReason(t, c.act(api.RepositoryVerify), api.Conflict, `"web"`, defect)
				requireReason(t, c.tryRestores(), api.Conflict, `"web"`, defect)

				c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: rare})
				c.awaitWarning(state.WarnBackup, false)
				if id := c.defaultOf(good.SubjectID); id == good.ID || id == "" {
					t.Fatalf("no new backup is the default: %+v", c.backups(c.api, "web"))
				}
				c.must(c.act(api.RepositoryAcknowledge))
				c.must(c.tryRestores())
			})
		})
	}
}

func TestScheduledMaintenanceOfAnAppendOnlyRepositoryNoticesMissingBackups(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: rare})
		c.must(c.act(api.RepositoryBackUpCluster))
		lost := []string{c.backUp("web").ID}
		for _, b := range c.backups(c.api, "") {
			lost = append(lost, b.ID)
		}
		c.must(c.Restic.Forget(c.Context(), direct, lost))
		c.set(repositoryPath, api.ConfigMap{"append_only": "true", "maintenance.schedule": "*/2 * * * *"})
		c.skip(2 * time.Minute)
		c.skip(0)
		if len(c.backups(c.api, "web")) != 1 || len(c.backups(c.api, "")) != 1 {
			t.Errorf("the backups are %+v and %+v", c.backups(c.api, "web"), c.backups(c.api, ""))
		}
	})
}

func TestBackupWithAWrongDateNeverSupersedesALaterOne(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
		early, late := c.backUp("web"), c.backUp("web")
		c.Restic.Redate(repositoryURL, early.ID, time.Now().Add(time.Hour))
		late.ID = c.Restic.Redate(repositoryURL, late.ID, time.Unix(0, 0))
		c.skip(2 * time.Hour) // the wrong date has passed
		c.requireDefault(late.SubjectID, late)
		c.must(c.act(api.RepositoryPrune))
		if left := c.backups(c.api, "web"); len(left) != 1 || left[0].ID != late.ID || c.status(c.api, "web").Problem != "" {
			t.Errorf("the retention has left %+v", left)
		}
	})
}

func TestBackupThatExceedsItsVolumeIsUsableOnlyOnceThatIsLarger(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.detach()
		const volume = fixture.CustomVolumes + "/data"
		c.set(volume, api.ConfigMap{"size": "1MiB", api.BackupsKeep: "last=1"})
		good, large := c.backUp("data"), c.backUp("data")
		failRestores := func(failure error) {
			c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
				return map[string]error{"Restore": failure}[method]
			})
		}
		failRestores(api.Errorf(api.DiskFull, "the pool is full"))
		requireReason(t, c.tryRestores(), api.DiskFull)
		c.requireDefault(large.SubjectID, large)

		failRestores(api.Errorf(api.DiskFull, "the files do not fit").WithDetail(storage.ErrSizeExceeded))
		requireReason(t, c.tryRestores(), api.Conflict, api.BackupTooLarge)
		c.must(c.act(api.RepositoryPrune))
		c.requireDefault(good.SubjectID, good)
		untried := c.backUp("data")
		c.must(c.act(api.RepositoryPrune))
		c.awaitWarning(state.WarnBackup, true)
		if !c.isListed(good) {
			t.Fatal("a backup that may not fit either has displaced the last one that does")
		}

		failRestores(nil)
		c.set(volume, api.ConfigMap{"size": "2MiB"})
		c.must(c.Restic.Forget(c.Context(), direct, []string{untried.ID}))
		c.requireDefault(large.SubjectID, large)
		c.backUp("data")
		c.must(c.act(api.RepositoryAcknowledge))
		c.must(c.tryRestores())
		c.awaitWarning(state.WarnBackup, false)
	})
}

func TestNothingIsDeletedBeforeACheck(t *testing.T) {
	for name, request := range map[string]func(*cluster, string) error{
		"prune": func(c *cluster, _ string) error { return c.act(api.RepositoryPrune) },
		"delete": func(c *cluster, id string) error {
			return c.await(c.api)(c.api.DeleteOffsiteBackups(c.Context(), "offsite", []string{id}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newCluster(t, 1)
				c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
				good := c.backUp("web")
				c.backUp("web")
				c.Restic.SetDamaged(repositoryURL, true)
				requireReason(t, request(c, good.ID), api.RepositoryFailed, "damaged")
				c.skip(0)
				if !c.isListed(good) || !strings.Contains(c.warning(state.WarnBackupRepository), "damage") {
					t.Errorf("the backups are %+v, and the warning is %q", c.backups(c.api, "web"), c.warning(state.WarnBackupRepository))
				}
			})
		})
	}
}

func TestStatusFollowsADeletion(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: rare})
		first, second := c.backUp("web"), c.backUp("web")
		remove := func(b api.OffsiteBackup) {
			c.must(c.await(c.api)(c.api.DeleteOffsiteBackups(c.Context(), "offsite", []string{b.ID})))
			c.skip(0)
		}
		remove(second)
		c.requireDefault(first.SubjectID, first)
		if status := c.status(c.api, "web"); !status.LastBackupAt.Equal(first.CreatedAt) || status.Problem != "" {
			t.Errorf("the status is %+v", status)
		}
		remove(first)
		if len(c.backups(c.api, "web")) != 1 {
			t.Errorf("the schedule has not replaced the last backup: %+v", c.status(c.api, "web"))
		}
	})
}

func TestDetachedVolumeKeepsItsLastBackupAndIsReported(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		requireUnscheduled := func(want string) {
			t.Helper()
			var diagnosis api.Diagnosis
			c.must(c.first.Do(c.Context(), "GET", "/internal/cluster/doctor", nil, &diagnosis))
			got := ""
			for _, f := range diagnosis.Findings {
				if f.Code == "backup_unscheduled" {
					got = strings.TrimPrefix(f.Cause, "No schedule backs up ")
				}
			}
			if got != want {
				t.Fatalf("the doctor names %q, want %q", got, want)
			}
		}
		requireUnscheduled("instance web, volume local/data")
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1", api.BackupsSchedule: "@never"})
		requireUnscheduled("instance web, volume local/data")
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: rare})
		requireUnscheduled("")

		c.backUp("web")
		last := c.backUp("web")
		c.detach()
		requireUnscheduled("volume local/data")
		c.backUp("web")
		c.must(c.act(api.RepositoryPrune))
		if status := c.status(c.api, "data"); len(c.backups(c.api, "web")) != 2 || !status.Unprotected || !status.LastBackupAt.Equal(last.CreatedAt) {
			t.Fatalf("the status is %+v, and the backups are %+v", status, c.backups(c.api, "web"))
		}
		c.requireDefault(last.Volumes[0].SubjectID, last)

		c.set(fixture.CustomVolumes+"/data", api.ConfigMap{api.BackupsExclude: "true"})
		requireUnscheduled("")
		c.backUp("data")
		c.must(c.act(api.RepositoryPrune))
		if c.isListed(last) {
			t.Error("the backup stays although the volume has a later one")
		}
	})
}

func TestManualBackupIsRecordedWhateverTheKeysSay(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		setRepository := func(name string) { c.set("/1.0/instances/web", api.ConfigMap{api.BackupsRepository: name}) }
		setRepository("")
		b := c.backUp("web")
		for _, name := range []string{"", "offsite", ""} {
			setRepository(name)
			if status := c.status(c.api, "web"); !status.LastBackupAt.Equal(b.CreatedAt) || status.Problem != "" {
				t.Fatalf("with the repository %q, the status is %+v", name, status)
			}
		}
		c.must(c.Restic.Forget(c.Context(), direct, []string{b.ID}))
		requireReason(t, c.act(api.RepositoryVerify), api.Conflict, "missing")
		if status := c.status(c.api, "web"); !status.LastBackupAt.IsZero() {
			t.Errorf("the status is %+v", status)
		}
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: ""})
		c.set(fixture.CustomVolumes+"/data", api.ConfigMap{api.BackupsSchedule: ""})
		c.must(c.api.RemoveBackupRepository(c.Context(), "offsite"))
		if left := c.first.View().BackupStatuses(); len(left) > 0 {
			t.Errorf("the removal has left %+v", left[0])
		}
	})
}

func TestAuditLogOfAnInstanceHasItsBackupsAndRestores(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		manual := c.backUp("web")
		c.must(c.restore(manual, api.OffsiteRestorePost{Replace: true}))
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "0 * * * *"})
		c.skip(time.Hour)
		c.skip(time.Hour)
		var log api.AuditLog
		c.must(c.first.Do(c.Context(), "GET", "/internal/cluster/log", nil, &log))
		var got []string
		for _, e := range log.Entries {
			if e.Object == "instances/web" && (e.Action == "backup" || e.Action == "restore") {
				got = append(got, fmt.Sprint(e.Action, " ", e.Detail, " ", e.Project, " ", e.Result))
			}
		}
		want := []string{
			"backup offsite default success", "restore offsite " + manual.ID[:8] + " default success",
			"backup offsite " + c.defaultOf(manual.SubjectID)[:8] + " default success",
		}
		if !slices.Equal(got, want) {
			t.Errorf("the log has %q, want %q", got, want)
		}
	})
}

// warningsOf returns the warnings of the requests that a function sends.
func (c *cluster) warningsOf(send func(*client.Client)) string {
	var warnings []string
	warned := c.first.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
	defer warned.Close()
	send(warned)
	return strings.Join(warnings, "\n")
}

func TestTruncatedBackupIsRestoredByItsIDWithAWarning(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		id := c.Restic.Truncate(repositoryURL, b.ID, "root/rootfs/file")
		c.requireDefault(b.SubjectID, api.OffsiteBackup{})
		warnings := c.warningsOf(func(by *client.Client) {
			c.must(c.await(by)(by.RestoreOffsiteBackup(c.Context(), "offsite", id, api.OffsiteRestorePost{Name: "copy", Copy: true})))
		})
		if !strings.Contains(warnings, "is truncated") {
			t.Errorf("the restore warns of %q", warnings)
		}
	})
}

func TestPlanForALostMemberWarnsOfAMissingBackup(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
		good := c.backUp("web")
		c.Advance(time.Minute) // the backups differ in their times
		c.must(c.Restic.Forget(c.Context(), direct, []string{c.backUp("web").ID}))
		c.owner.PowerCut()
		fixture.RequireOffline(t, c.Cluster, c.first, c.owner)
		c.must(fixture.RemoveMember(c.Context(), c.first, "m3", true))
		for _, item := range c.requireMissing(c.api.WithTarget("m1"), "data>m1 web>m1").Items {
			if r := item.Restore; r.Backup.ID != good.ID || !strings.Contains(r.Warning, "is missing") {
				t.Errorf("the plan has %+v with the restore %+v", item, r)
			}
		}
	})
}

func TestVerificationCoversTheBackupThatARestoredSubjectInherits(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		recreate := func() {
			c.deleteInstance("web")
			c.deleteVolume("data")
			c.must(c.restore(b, api.OffsiteRestorePost{}))
		}
		recreate()
		c.must(c.tryRestores()) // it fails if it has nothing to try

		recreate() // so that no inspection has seen the subjects
		c.must(c.Restic.Forget(c.Context(), direct, []string{b.ID}))
		requireReason(t, c.act(api.RepositoryVerify), api.Conflict, `"web"`, `"data"`, "is missing")
		c.backUp("web")
		c.must(c.act(api.RepositoryAcknowledge))
		c.must(c.tryRestores())
	})
}
