package recovery_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

func TestReplacementTokenOfAnotherClusterIsRefused(t *testing.T) {
	for name, removed := range map[string]bool{"offline namesake": false, "removed namesake": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
				other, namesake := c.AddServer(), c.AddServer()
				other.MustBootstrap()
				fixture.Must(t, namesake.Join(c.Context(), other.MustToken("m2")))
				fixture.MustCreatePool(t, other, "local")
				namesake.Kill()
				if removed {
					fixture.Must(t, fixture.RemoveMember(c.Context(), other, "m2", true))
				}
				token := fixture.ReplacementToken(other, "m2")
				m1.Kill()
				m3.Kill()
				forbidLosses(m2)
				cluster, key := m2.StaleView().Cluster().ID, fixture.MustLoadKeyPair(t, m2).Fingerprint()

				err := m2.Join(c.Context(), token)
				fixture.Must(t, fixture.CheckReason(err, api.AlreadyClustered))
				fixture.RequireMentions(t, err, "belongs to another cluster")
				if m2.StaleView().Cluster().ID != cluster || fixture.MustLoadKeyPair(t, m2).Fingerprint() != key {
					t.Error("the refused join has replaced the database or the key")
				}
			})
		})
	}
}

// Such clusters have the same ID, and so have their first members.
func TestMemberRefusesTheTokenOfAClusterFromTheSameDiskImage(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 0)
		image := c.AddServer()
		fixture.MustCreatePool(t, image, "local")
		image.Stop()
		ours, theirs := c.AddServer(clustertest.CopyOf(image, "")), c.AddServer(clustertest.CopyOf(image, ""))
		ours.MustBootstrap()
		theirs.MustBootstrap()
		member, namesake := c.AddServer(), c.AddServer()
		fixture.Must(t, member.Join(c.Context(), ours.MustToken("second")))
		fixture.Must(t, namesake.Join(c.Context(), theirs.MustToken("second")))
		namesake.Kill()
		fixture.Must(t, fixture.RemoveMember(c.Context(), theirs, "second", true))
		ours.Kill()
		c.Advance(10 * time.Second) // the member gives up waiting for a leader
		err := member.Join(c.Context(), fixture.ReplacementToken(theirs, "second"))
		fixture.RequireMentions(t, err, "belongs to another cluster")
	})
}

func TestServerReturnsAfterTheLastMemberHasDisabledAndEnabledClustering(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 2, fixture.Unprepared)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		fixture.LaunchOn(m2, "c1")
		m2.Kill()
		fixture.Must(t, fixture.RemoveMember(c.Context(), m1, "m2", true))
		fixture.Must(t, m1.Do(c.Context(), "PUT", "/1.0/cluster", api.ClusterPut{}, nil))
		fixture.RequireStandalone(t, c, m1)
		m1.MustBootstrap()
		m2.MustStart()
		forbidLosses(m2)
		fixture.Must(t, m2.Join(c.Context(), fixture.ReplacementToken(m1, "m2")))
	})
}

// The restored cluster has another ID and certificate, and no pool that could identify the server.
func TestServerWithoutPoolsReturnsToARestoredCluster(t *testing.T) {
	for name, inBackup := range map[string]bool{"in the backup": true, "joined after the backup": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				m1, m2, restored := c.Servers()[0], c.AddServer(), c.AddServer()
				if inBackup {
					m2.MustJoin(m1)
				}
				backup, err := m1.Backup(c.Context())
				fixture.Must(t, err)
				if !inBackup {
					m2.MustJoin(m1)
				}
				m1.Kill()
				m2.Kill()
				fixture.Must(t, restored.Restore(c.Context(), backup, "m1", restored.Address()))
				fixture.Must(t, restored.Do(c.Context(), "POST", "/internal/cluster/rotate-key", nil, nil))
				m2.MustStart()
				fixture.Must(t, m2.Join(c.Context(), fixture.ReplacementToken(restored, "m2")))
			})
		})
	}
}
