package replicas_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// These tests cover replicas that are newer than their owner's data.

// recoverKept waits for one diverged copy, on a member, and turns it into the instance "kept".
func (c replicaCluster) recoverKept(member string) {
	c.T.Helper()
	c.Eventually(member+" has a diverged copy", func() error {
		if all := c.diverged(); len(all) != 1 || all[0].Location != member {
			return fmt.Errorf("the copies are %+v", all)
		}
		return nil
	})
	fixture.Must(c.T, c.Leader().Run(c.Context(), "POST", "/1.0/diverged-copies/"+c.diverged()[0].ID, api.DivergedCopyPost{Name: "kept"}))
}

// loseCluster backs up the state and exports c1 with the text "first", replicates the text "newer", and kills all members.
// refill imports those exports.
func (c replicaCluster) loseCluster() (backup []byte, refill func(*clustertest.Server)) {
	t, m2 := c.T, c.Servers()[1]
	var instance, volume bytes.Buffer
	fixture.Must(t, m2.Client().ExportInstance(c.Context(), "c1", api.InstanceBackupsPost{}, &instance))
	fixture.Must(t, m2.Client().ExportStorageVolume(c.Context(), "local", "data", api.StorageVolumeBackupsPost{}, &volume))
	backup, err := m2.Backup(c.Context())
	fixture.Must(t, err)
	c.write("newer")
	c.mustSync()
	for _, s := range c.Servers() {
		s.Kill()
		s.Containers.PowerCut()
	}
	return backup, func(s *clustertest.Server) {
		wait := func(op *api.Operation, err error) {
			fixture.Must(t, err)
			_, err = s.Client().Wait(c.Context(), op, nil)
			fixture.Must(t, err)
		}
		wait(s.Client().ImportStorageVolume(c.Context(), "local", "", &volume))
		wait(s.Client().ImportInstance(c.Context(), &instance, client.ImportOptions{}))
	}
}

// restoreOn restores a backup on a former member, which still has its pools.
func (c replicaCluster) restoreOn(s *clustertest.Server, backup []byte) {
	fixture.Must(c.T, os.RemoveAll(filepath.Join(s.Dir(), "database")))
	s.MustStart()
	fixture.Must(c.T, s.Restore(c.Context(), backup, s.Host, s.Address()))
}

func (c replicaCluster) rejoin(s, via *clustertest.Server) {
	s.MustStart()
	fixture.Must(c.T, s.Join(c.Context(), fixture.ReplacementToken(via, s.Host)))
}

func (c replicaCluster) awaitSync() {
	c.T.Helper()
	c.EventuallyWithin(5*time.Minute, "a round succeeds", func() error { return c.post(c.Leader(), api.ReplicaSync) })
}

func TestReturningHolderKeepsAReplicaThatIsNewerThanTheBackup(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		backup, refill := c.loseCluster()
		m1, m3 := c.Servers()[0], c.Servers()[2]
		c.restoreOn(m1, backup)
		refill(m1)
		c.rejoin(m3, m1)
		c.awaitSync()
		c.requireData("c1", "first")
		c.recoverKept("m3")
		c.requireData("kept", "newer")
	})
}

func TestHolderThatRefillsTheInstanceKeepsItsNewerReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		backup, refill := c.loseCluster()
		m1, m3 := c.Servers()[0], c.Servers()[2]
		c.restoreOn(m3, backup)
		refill(m3)
		c.rejoin(m1, m3)
		c.awaitSync()
		c.configure(state.ReplicationInterval, "")
		c.recoverKept("m3")
		c.requireData("kept", "newer")
	})
}

func TestRestoreKeepsNoReplicaOfAnIntactOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		backup, _ := c.loseCluster()
		m2, m3 := c.Servers()[1], c.Servers()[2]
		c.restoreOn(m2, backup)
		c.rejoin(m3, m2)
		c.awaitSync()
		fixture.Must(t, c.post(m2, api.ReplicaSwitchOver))
		c.awaitSync()
		c.requireData("c1", "newer")
		if all := c.diverged(); len(all) > 0 {
			t.Errorf("the diverged copies are %+v", all)
		}
	})
}

// rollBackOwner calls change, replicates the text "newer", crashes m2, and returns some of its directories to the state from before that.
func (c replicaCluster) rollBackOwner(change func(), dirs ...string) {
	m2, image := c.Servers()[1], c.T.TempDir()
	copyDisks := func(from, to string) {
		for _, dir := range dirs {
			fixture.Must(c.T, os.RemoveAll(filepath.Join(to, dir)))
			fixture.Must(c.T, exec.Command("cp", "-a", filepath.Join(from, dir), to).Run())
		}
	}
	copyDisks(m2.Dir(), image)
	change()
	c.write("newer")
	c.mustSync()
	c.crash(m2)
	copyDisks(image, m2.Dir())
}

func TestHolderKeepsItsReplicaIfOnlyTheOwnersPoolWasRolledBack(t *testing.T) {
	for _, target := range []string{"", "m1", "m3"} {
		t.Run("move to "+cmp.Or(target, "nowhere"), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				c.rollBackOwner(func() {}, "storage-pools")
				c.Servers()[1].MustStart()
				if target != "" {
					c.EventuallyWithin(time.Minute, "the move succeeds", func() error { return <-c.beginMove(target, api.InstancePost{}) })
				}
				c.awaitSync()
				c.write("later")
				c.mustSync()
				c.recoverKept("m3")
				c.requireData("kept", "newer")
			})
		})
	}
}

func TestHolderKeepsTheSnapshotsThatARolledBackPoolHasLost(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		c.rollBackOwner(func() {
			c.write("in the snapshot")
			fixture.Must(t, c.Owner().Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "lost"}))
		}, "storage-pools")
		c.Servers()[1].MustStart()
		c.awaitSync()
		c.recoverKept("m3")
		fixture.Must(t, c.Leader().Run(c.Context(), "PUT", "/1.0/instances/kept", map[string]string{"restore": "lost"}))
		if text, err := os.ReadFile(c.files("kept")[0]); err != nil || string(text) != "in the snapshot" {
			t.Errorf("the snapshot has %q, %v", text, err)
		}
	})
}

func TestChangeOfTheHolderAfterAMoveIsNoRollback(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1 := c.Servers()[0]
		for _, text := range []string{"second", "third", "fourth"} { // the round numbers exceed those of a new chain
			c.write(text)
			c.mustSync()
		}
		fixture.Must(t, <-c.beginMove("m3", api.InstancePost{}))
		c.requireRoles("m3", "m2")
		m1.Stop()
		m1.MustStart()
		c.EventuallyWithin(time.Minute, "the move succeeds", func() error { return <-c.beginMove("m1", api.InstancePost{}) })
		c.requireRoles("m1", "m3")
		if all := c.diverged(); len(all) > 0 {
			t.Errorf("the diverged copies are %+v", all)
		}
	})
}

func TestHolderKeepsItsReplicaIfTheOwnersDisksWereRolledBack(t *testing.T) {
	for name, comeBack := range map[string]func(c replicaCluster, m1, m2, m3 *clustertest.Server){
		"restart": func(_ replicaCluster, _, m2, _ *clustertest.Server) { m2.MustStart() },
		"rejoin": func(c replicaCluster, m1, m2, _ *clustertest.Server) {
			fixture.Must(c.T, os.RemoveAll(filepath.Join(m2.Dir(), "database")))
			c.rejoin(m2, m1)
		},
		"quorum recovery": func(c replicaCluster, m1, m2, m3 *clustertest.Server) {
			m1.Kill()
			m3.Kill()
			fixture.RecoverOn(c.Cluster, m2)
			c.rejoin(m3, m2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
				c.rollBackOwner(func() {}, "storage-pools", "transfers")
				comeBack(c, m1, m2, m3)
				c.awaitSync()
				c.recoverKept("m3")
				c.requireData("kept", "newer")
			})
		})
	}
}

func TestRestoreDoesNotShortenTheLifeOfASnapshot(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := replicaCluster{fixture.NewMoveCluster(t)}
		m2 := c.Servers()[1]
		m2.Containers.OnPower = nil
		const snapshots = "/1.0/instances/c1/snapshots"
		soon, later := time.Now().Add(5*time.Minute), time.Now().Add(1000*time.Hour)
		changes := map[string]time.Time{"extended": later, "permanent": {}, "unchanged": soon}
		for name := range changes {
			fixture.Must(t, m2.Run(c.Context(), "POST", snapshots, api.InstanceSnapshotsPost{Name: name, ExpiresAt: &soon}))
		}
		backup, err := m2.Backup(c.Context())
		fixture.Must(t, err)
		for name, expiry := range changes {
			fixture.Must(t, m2.Run(c.Context(), "PUT", snapshots+"/"+name, api.InstanceSnapshotPut{ExpiresAt: expiry}))
		}
		for _, s := range c.Servers() {
			s.Stop()
		}
		c.Advance(10 * time.Minute)
		c.restoreOn(m2, backup)
		c.Settles(3*time.Minute, "the snapshots have their latest dates", func() error {
			var errs []error
			for name, want := range changes {
				s, exists := m2.View().SnapshotNamed(fixture.InstanceRow(m2, "c1").ID, name)
				if exists == (name == "unchanged") || exists && !s.ExpiresAt.Equal(want) {
					errs = append(errs, fmt.Errorf("%s is %+v", name, s))
				}
			}
			return errors.Join(errs...)
		})
	})
}
