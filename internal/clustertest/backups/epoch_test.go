package backups_test

import (
	"errors"
	"io"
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

// readState returns the default backup of the cluster state.
func (c *cluster) readState(by *client.Client) (stored []byte) {
	c.t.Helper()
	c.must(by.ReadClusterBackup(c.Context(), api.ClusterBackupPost{Connection: connection}, func(_ string, r io.Reader) (err error) {
		stored, err = io.ReadAll(r)
		return err
	}))
	return stored
}

// rebuildFromKit kills the server that receives the requests, and replaces it by a new one with the default backup of a subject.
func (c *cluster) rebuildFromKit(subject string) (old *clustertest.Server) {
	c.t.Helper()
	old = c.first
	old.Kill()
	c.use(c.AddServer(clustertest.WithRealPools, clustertest.WithClock(c.now)))
	c.must(c.first.Restore(c.Context(), c.readState(c.api), "m1", c.first.Address(), "local=dir"))
	c.must(c.restore(api.OffsiteBackup{ID: c.defaultOf(subject)}, api.OffsiteRestorePost{}))
	return old
}

func (c *cluster) resume() {
	c.t.Helper()
	c.Advance(2 * time.Second) // the repository orders its records by their times
	c.must(c.api.SetBackupRepositoryState(c.Context(), "offsite", api.RepositoryResume))
}

// exchange kills the server that receives the requests, and starts that of another cluster in its place.
func (c *cluster) exchange(other *clustertest.Server) (old *clustertest.Server) {
	old = c.first
	old.Kill()
	other.MustStart()
	c.use(other)
	c.Advance(2 * time.Second) // the repository orders its records by their times
	return old
}

func TestOldClusterThatReturnsPausesTheRepository(t *testing.T) {
	for name, write := range map[string]func(*cluster) error{
		"backup": func(c *cluster) error { return c.tryBackUp(c.api, "web") },
		"state":  func(c *cluster) error { return c.act(api.RepositoryBackUpCluster) },
		"prune":  func(c *cluster) error { return c.act(api.RepositoryPrune) },
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newCluster(t, 1)
				c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
				first := c.backUp("web")
				c.must(c.act(api.RepositoryBackUpCluster))
				old := c.rebuildFromKit(first.SubjectID)
				c.resume()
				latest := c.backUp("web")
				if all := c.backups(c.api, "web"); first.Predecessor || !all[0].Predecessor || all[1].Predecessor {
					t.Errorf("the old cluster lists %+v, and the rebuilt one %+v", first, all)
				}

				rebuilt := c.exchange(old)
				requireReason(t, write(c), api.Conflict, "rebuilt or recovered")
				c.skip(0)
				if warning := c.warning(state.WarnBackupRepository); !strings.Contains(warning, "paused, because a cluster") {
					t.Errorf("the old cluster warns of %q", warning)
				}
				c.requireDefault(first.SubjectID, first)
				c.exchange(rebuilt)
				c.requireDefault(first.SubjectID, latest)
				c.must(c.act(api.RepositoryPrune))
				if c.isListed(first) {
					t.Error("the retention does not apply to the backups from before the rebuild")
				}
			})
		})
	}
}

func TestOldClusterOfRelease4NeitherDeletesNorSupersedesBackups(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		first := c.backUp("web")
		c.must(c.act(api.RepositoryBackUpCluster))
		// That release lists, counts and deletes the snapshots with this tag, and writes no serial.
		itsOwn := restic.Filter{Tags: []string{"cluster=" + c.first.View().Cluster().BackupOrigin}}
		before, err := c.Restic.Snapshots(c.Context(), direct, itsOwn)
		c.must(err)
		c.rebuildFromKit(first.SubjectID)
		c.resume()
		c.Advance(2 * time.Second) // the old cluster's backups are the newer ones
		for _, s := range before {
			tags := slices.DeleteFunc(slices.Clone(s.Tags), func(tag string) bool { return strings.HasPrefix(tag, "serial=") })
			_, err := c.Restic.Backup(c.Context(), direct, restic.Backup{Host: s.Host, Tags: tags, Files: map[string][]byte{"stale": nil}})
			c.must(err)
		}
		if stale := c.backups(c.api, "web")[1]; !stale.Foreign || stale.Defect != api.BackupDiverged {
			t.Errorf("the old cluster's backup is %+v", stale)
		}
		c.requireDefault(first.SubjectID, first)
		c.write("web", "data", "two")
		c.backUp("web")
		if after, err := c.Restic.Snapshots(c.Context(), direct, itsOwn); err != nil || len(after) != 2*len(before) {
			t.Errorf("the old cluster could delete %+v: %v", after, err)
		}

		c.rebuildFromKit(first.SubjectID)
		c.requireContent("web", "data", "two two")
	})
}

func TestDrillThatIsResumedByMistakeIsUndoneByResumingTheRealCluster(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		first := c.backUp("web")
		c.must(c.act(api.RepositoryBackUpCluster))
		production := c.rebuildFromKit(first.SubjectID)
		drill := c.exchange(production)
		second := c.backUp("web") // a paused drill disturbs nothing

		c.exchange(drill)
		c.resume()
		c.write("web", "data", "drill")
		c.backUp("web")
		c.exchange(production)
		requireReason(t, c.tryBackUp(c.api, "web"), api.Conflict, "rebuilt or recovered")
		c.resume()
		c.requireDefault(first.SubjectID, second)

		c.exchange(drill)
		requireReason(t, c.tryBackUp(c.api, "web"), api.Conflict, "rebuilt or recovered")
		c.rebuildFromKit(first.SubjectID)
		c.requireContent("web", "data", "one one")
	})
}

func TestRebuiltClusterKeepsItsHistoryWhenTheRepositoryIsAddedAgain(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsRepository: ""})
		first := c.backUp("web")
		c.must(c.act(api.RepositoryBackUpCluster))
		c.rebuildFromKit(first.SubjectID)
		c.resume()
		second := c.backUp("web")
		c.must(c.api.RemoveBackupRepository(c.Context(), "offsite"))
		c.must(c.api.AddBackupRepository(c.Context(), api.BackupRepositoriesPost{Name: "offsite", Connection: connection}))
		c.must(c.act(api.RepositoryVerify))
		if status := c.status(c.api, "web"); !status.LastBackupAt.Equal(second.CreatedAt) {
			t.Errorf("the verification has not recorded the latest backup: %+v", status)
		}
		c.requireDefault(first.SubjectID, c.backUp("web"))
	})
}

func TestClusterStateWithADefectIsNotTheDefault(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.skip(0)
		good := c.readState(c.api)
		c.must(c.act(api.RepositoryBackUpCluster))
		states := c.backups(c.api, "")
		c.Restic.Redate(repositoryURL, states[1].ID, time.Now().AddDate(1, 0, 0))
		warnings := c.warningsOf(func(by *client.Client) {
			if !slices.Equal(c.readState(by), good) {
				t.Error("the state from the future is the default")
			}
		})
		if !strings.Contains(warnings, api.BackupInFuture) {
			t.Errorf("the warnings are %q", warnings)
		}
		c.Restic.Truncate(repositoryURL, states[0].ID, "cluster.backup")
		err := c.api.ReadClusterBackup(c.Context(), api.ClusterBackupPost{Connection: connection}, nil)
		requireReason(t, err, api.Conflict, "has a defect")
	})
}

func TestRecoveredClusterTakesTheRepositoryOverByItself(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
		first, others := c.backUp("web"), c.Servers()[:2]
		for _, s := range c.Servers() {
			s.Kill()
		}
		fixture.RecoverOn(c.Cluster, c.owner)
		c.use(c.owner)
		second := c.backUp("web")
		c.requireDefault(first.SubjectID, second)
		if listed := c.backups(c.api, "web"); len(listed) != 2 || listed[0].Foreign {
			t.Fatalf("the history does not continue: %+v", listed)
		}

		c.owner.Kill() // the majority returns, and does not meet the recovered member
		others[0].MustStart()
		others[1].MustStart()
		c.use(others[0])
		c.Eventually("the majority pauses the repository", func() error {
			_ = c.act(api.RepositoryBackUpCluster) // it has no leader at first
			r, _, err := c.api.BackupRepository(c.Context(), "offsite")
			if err == nil && !r.Paused {
				return errors.New("not paused")
			}
			return err
		})

		c.resume() // the administrator chooses the majority
		others[1].Kill()
		c.exchange(c.owner)
		requireReason(t, c.tryBackUp(c.api, "web"), api.Conflict, "rebuilt or recovered")
		c.requireDefault(first.SubjectID, second)
	})
}

func TestClaimWithAClockThatIsBehindKeepsTheLatestBackups(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		const behind = 5 * time.Hour
		c := newCluster(t, 1)
		latest := c.backUp("web")
		c.must(c.act(api.RepositoryBackUpCluster))
		c.rebuildFromKit(latest.SubjectID)
		c.skip(-behind)
		c.resume()
		c.skip(behind)
		c.requireDefault(latest.SubjectID, latest)
	})
}
