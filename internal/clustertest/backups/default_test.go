package backups_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// awaitBackups waits until the instances and volumes of all projects have exactly these backups, each given as PROJECT/NAME.
func (c *cluster) awaitBackups(want ...string) {
	c.t.Helper()
	c.EventuallyWithin(20*time.Second, "the backups are taken", func() error {
		all, err := c.api.OffsiteBackups(c.Context(), "offsite", true)
		if err != nil {
			return err
		}
		var got []string
		for _, b := range all {
			if b.Project != "" {
				got = append(got, b.Project+"/"+b.Name)
			}
		}
		slices.Sort(got)
		return fixture.CheckEqual(strings.Join(got, " "), strings.Join(want, " "))
	})
}

// finding returns the cause and the remedy of the doctor's finding with a code; "" if there is none. It must not be an error, which
// would close the gate of a rollout.
func (c *cluster) finding(code string) string {
	c.t.Helper()
	var diagnosis api.Diagnosis
	c.must(c.first.Do(c.Context(), "GET", "/internal/cluster/doctor", nil, &diagnosis))
	for _, f := range diagnosis.Findings {
		if f.Code == code {
			c.must(fixture.CheckEqual(f.Severity, api.SeverityWarning))
			return f.Cause + ". " + f.NextStep
		}
	}
	return ""
}

func TestFirstRepositoryBacksUpEverythingAtOnceAndThenDaily(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEmptyCluster(t, 2)
		team := api.ProjectsPost{Name: "team", ProjectPut: api.ProjectPut{Config: api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}}
		c.must(c.first.Do(c.Context(), "POST", "/1.0/projects", team, nil))
		c.launchWith("default", "web", "data", nil, nil)
		c.launchWith("default", "scratch", "kept", api.ConfigMap{api.BackupsExclude: "true"}, nil)
		c.launchWith("team", "app", "files", nil, nil)
		c.addRepository(nil)
		c.awaitBackups("default/kept", "default/web", "team/app")
		if status := c.status(c.api, "web"); status.Schedule != "@daily" || status.Repository != "offsite" || status.Keep == "" {
			t.Errorf("the status is %+v", status)
		}

		c.launchWith("team", "later", "more", nil, nil)
		c.detach()
		c.skip(24 * time.Hour)
		c.awaitBackups("default/data", "default/kept", "default/kept", "default/web", "default/web", "team/app", "team/app", "team/later")
		if warning, finding := c.warning(state.WarnBackup), c.finding("backup_unscheduled"); warning+finding != "" {
			t.Errorf("the warning is %q, and the finding %q", warning, finding)
		}
	})
}

func TestRequestedBackupWaitsForTheFirstScheduledOne(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		caught, release := make(chan struct{}), make(chan struct{})
		c := newEmptyCluster(t, 1, clustertest.OnFailpoint(holdOnce("offsite.captured", caught, release)))
		c.launchWith("default", "web", "data", nil, nil)
		c.addRepository(nil)
		c.awaitClosed(caught)
		op, err := c.api.CreateOffsiteBackup(c.Context(), "offsite", c.status(c.api, "web").SubjectID)
		c.must(err)
		c.requireRunning(time.Second, op)
		close(release)
		c.must(c.await(c.api)(op, nil))
		c.awaitBackups("default/web", "default/web")
	})
}

func TestDefaultRetentionExpiresOnlyWhatTheDefaultScheduleHasTakenSinceTheAddition(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEmptyCluster(t, 1)
		config := api.ConfigMap{api.RepositoryDefaultSchedule: "* * * * *", "default.keep": "last=1"}
		c.launchWith("default", "web", "data", nil, nil)
		c.addRepository(config)
		c.skip(0)
		c.must(c.api.RemoveBackupRepository(c.Context(), "offsite"))
		c.Advance(time.Second)
		c.addRepository(api.ConfigMap{api.RepositoryDefaultSchedule: rare})
		c.Advance(5 * time.Second)
		all := c.backups(c.api, "web")
		kept, expired := all[:len(all)-1], all[len(all)-1]

		c.backUp("web")
		c.backUp("web")
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "* * * * *"})
		c.skip(0)
		c.skip(0)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: ""})
		kept = append(slices.Clone(kept), c.backups(c.api, "web")[len(all):]...)
		c.set(repositoryPath, config)
		c.skip(0)
		c.set(repositoryPath, api.ConfigMap{api.RepositoryDefaultSchedule: rare})
		c.must(c.act(api.RepositoryPrune))
		isGone := func(b api.OffsiteBackup) bool { return !c.isListed(b) }
		if left := c.backups(c.api, "web"); len(kept) < 6 || len(left) != len(kept)+1 || !isGone(expired) || slices.ContainsFunc(kept, isGone) {
			t.Errorf("the retention has left %+v, want %+v and the latest", left, kept)
		}
		c.must(c.act(api.RepositoryVerify))
	})
}

func TestDefaultMovesOnlyByItsCommand(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEmptyCluster(t, 1)
		c.launchWith("default", "web", "data", api.ConfigMap{api.BackupsRepository: "of-another-cluster"}, nil)
		first := api.BackupRepositoriesPost{Name: "nas", Connection: api.BackupConnection{URL: "/srv/backups", Password: "p"}}
		c.must(c.api.AddBackupRepository(c.Context(), first))
		c.addRepository(nil)
		c.Advance(10 * time.Second)
		c.awaitBackups()
		requireReason(t, c.api.RemoveBackupRepository(c.Context(), "nas"), api.InUse, "default")
		never := map[string]any{"config": api.ConfigMap{api.RepositoryDefaultSchedule: "@never"}}
		requireReason(t, c.first.Do(c.Context(), "PATCH", repositoryPath, never, nil), api.ConfigInvalid)

		c.must(c.api.SetBackupRepositoryState(c.Context(), "offsite", api.RepositoryMakeDefault))
		c.awaitBackups("default/web")
		c.must(c.api.RemoveBackupRepository(c.Context(), "nas"))
	})
}

func TestRestrictionGovernsOnlyTheTenantsOwnRequests(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{})
		set := func(path string, config api.ConfigMap) error {
			_, err := red.Query(c.Context(), "PATCH", path+"?project=red", map[string]any{"config": config}, "")
			return err
		}
		for _, path := range []string{"/1.0/instances/web", "/1.0/profiles/default", fixture.CustomVolumes + "/tenant-data"} {
			requireReason(t, set(path, api.ConfigMap{api.BackupsSchedule: "* * * * *"}), api.ProjectRestricted, "restricted.backups")
		}
		c.set("/1.0/instances/web?project=red", api.ConfigMap{api.BackupsSchedule: "* * * * *"})
		c.must(set("/1.0/instances/web", api.ConfigMap{"user.note": "mine"}))
		c.skip(time.Minute)
		if status := c.status(red, "web"); status.LastBackupAt.IsZero() || status.Problem != "" {
			t.Fatalf("the status is %+v", status)
		}
	})
}

func TestRebuiltClusterBacksUpNothingEmptyAndGetsItsImagesBack(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEmptyCluster(t, 1)
		c.launchWith("default", "web", "data", nil, nil)
		c.write("web", "data", "one")
		c.addRepository(nil)
		c.awaitBackups("default/web")
		fingerprint := clustertest.ImportImage(t, c.first)
		c.skip(0)
		good := c.backups(c.api, "web")[0]
		if n := len(c.backups(c.api, fingerprint[:12])); n != 1 {
			t.Fatalf("the image has %d backups", n)
		}

		c.first.Kill()
		c.use(c.AddServer(clustertest.WithRealPools, clustertest.WithClock(c.now)))
		c.must(c.first.Restore(c.Context(), c.readState(c.api), "m1", c.first.Address(), "local=dir"))
		c.EventuallyWithin(10*time.Second, "the image has its files", func() error {
			return fixture.CheckEqual(len(c.first.View().ImageHolders(fingerprint)), 1)
		})
		c.resume() // too early
		c.skip(24 * time.Hour)
		c.requireDefault(good.SubjectID, good)
		c.requireDefault(good.Volumes[0].SubjectID, good)
		c.must(c.restore(good, api.OffsiteRestorePost{}))
		c.requireContent("web", "data", "one one")
		post := fixture.EmptyInstance("new")
		post.Source = api.InstanceSource{Type: "image", Alias: "tiny"}
		c.must(c.first.Run(c.Context(), "POST", "/1.0/instances", post))
		c.must(c.act(api.RepositoryVerify))
		if n := len(c.backups(c.api, fingerprint[:12])); n != 1 {
			t.Errorf("the image has %d backups", n)
		}
	})
}

func TestImageThatARebuildCannotRestoreIsReported(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEmptyCluster(t, 1)
		c.addRepository(nil)
		fingerprint := clustertest.ImportImage(t, c.first)
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			return map[string]error{"Backup": api.Errorf(api.DiskFull, "the repository is full")}[method]
		})
		c.skip(0)
		backup, err := c.first.Backup(c.Context())
		c.must(err)

		c.first.Kill()
		c.use(c.AddServer(clustertest.WithRealPools, clustertest.WithClock(c.now)))
		c.must(c.first.Restore(c.Context(), backup, "m1", c.first.Address(), "local=dir"))
		c.skip(time.Minute)
		if warning := c.warning(state.WarnBackupRepository); !strings.Contains(warning, "no member has either, such as "+fingerprint[:12]) {
			t.Errorf("the warning is %q", warning)
		}
	})
}

func TestImageThatCannotBeBackedUpIsReported(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.skip(0)
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			return map[string]error{"Backup": api.Errorf(api.DiskFull, "the repository is full")}[method]
		})
		fingerprint := clustertest.ImportImage(t, c.first)
		c.skip(7 * time.Hour)
		if warning := c.warning(state.WarnBackupRepository); !strings.Contains(warning, fingerprint[:12]) {
			t.Errorf("the warning is %q", warning)
		}
		c.Restic.SetHook(nil)
		c.must(c.act(api.RepositoryBackUpCluster))
		c.skip(0)
		if warning := c.warning(state.WarnBackupRepository); strings.Contains(warning, "image") {
			t.Errorf("the warning is %q", warning)
		}
	})
}

func TestBackupWithoutAWritableHostPathIsIncompleteUntilTheDiskIsExcluded(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		media := api.ConfigMap{"type": "disk", "source": t.TempDir(), "path": "/media"}
		attach := func() {
			devices := map[string]api.ConfigMap{
				"media": media, "shared": {"type": "disk", "source": media["source"], "path": "/shared", "readonly": "true"},
			}
			c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"devices": devices}, nil))
		}
		attach()
		reports := func() []string {
			warnings := c.warningsOf(func(by *client.Client) { c.must(c.tryBackUp(by, "web")) })
			listed, status := c.backups(c.api, "web")[0], c.status(c.api, "web")
			return []string{warnings, strings.Join(listed.OmittedDisks, ","), strings.Join(status.OmittedDisks, ","), c.finding("backup_incomplete")}
		}
		for n, report := range reports() {
			if !strings.Contains(report, "media") || strings.Contains(report, "shared") {
				t.Errorf("report %d is %q", n, report)
			}
		}
		b := c.backups(c.api, "web")[0]
		c.requireDefault(b.SubjectID, b)
		c.write("web", "data", "two")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		c.requireContent("web", "data", "one one")

		media[api.BackupsExclude] = "true"
		attach()
		if got := strings.Join(reports(), ""); got != "" {
			t.Errorf("an excluded disk is reported: %s", got)
		}
	})
}
