package backups_test

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/trust"
)

// trustAndBackUp adds administrators, and returns the ID of a backup of the state that has them.
func (c *cluster) trustAndBackUp(names ...string) string {
	c.t.Helper()
	for _, name := range names {
		pair, err := trust.Generate(trust.Client)
		c.must(err)
		c.must(c.api.CreateCertificate(c.Context(), api.CertificatesPost{Name: name, Type: "client", Certificate: trust.EncodePEM(pair.Cert)}))
	}
	c.must(c.act(api.RepositoryBackUpCluster))
	return c.latestState()
}

func (c *cluster) latestState() string {
	return c.first.View().BackupRepositories()[0].Cluster.Snapshot
}

// rebuildClients replaces all servers by one with a backup of the state. It returns the trusted clients, and the warnings.
func (c *cluster) rebuildClients(id string) (clients, warnings string) {
	c.t.Helper()
	for _, s := range c.Servers() {
		s.Kill()
	}
	c.use(c.AddServer(clustertest.WithRealPools, clustertest.WithClock(c.now)))
	var stored []byte
	warnings = c.warningsOf(func(by *client.Client) {
		c.must(by.ReadClusterBackup(c.Context(), api.ClusterBackupPost{Connection: connection, ID: id}, func(_ string, r io.Reader) (err error) {
			stored, err = io.ReadAll(r)
			return err
		}))
	})
	c.must(c.first.Restore(c.Context(), stored, "m1", c.first.Address(), "local=dir"))
	all, err := c.api.Certificates(c.Context(), "type eq client")
	c.must(err)
	var names []string
	for _, cert := range all {
		if cert.Restricted {
			cert.Name += "(restricted)"
		}
		names = append(names, cert.Name)
	}
	return strings.Join(slices.Sorted(slices.Values(names)), " "), warnings
}

func TestRevocationsAreBackedUpAtOnceAndSurviveARebuild(t *testing.T) {
	for _, from := range []string{"latest", "earlier"} {
		t.Run(from, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newCluster(t, 3)
				earlier := c.trustAndBackUp("jane", "joe", "tom")
				other := c.Servers()[2].Client() // not the coordinator
				c.must(other.DeleteCertificate(c.Context(), "joe"))
				c.Advance(3 * time.Second) // the first backup ends
				c.must(other.UpdateCertificate(c.Context(), "tom", api.CertificatePut{Name: "tom", Type: "client", Restricted: true}, ""))
				c.Advance(3 * time.Second) // the second one follows without a pause
				latest := c.latestState()
				c.skip(15 * time.Minute)
				if c.latestState() != latest {
					t.Error("the state was backed up late, or again")
				}
				clients, warnings := c.rebuildClients(map[string]string{"earlier": earlier}[from])
				if clients != "jane tom(restricted)" {
					t.Errorf("the rebuilt cluster trusts %s", clients)
				}
				if isWarned := strings.Contains(warnings, `"joe"`) && strings.Contains(warnings, `"tom"`); isWarned != (from == "earlier") {
					t.Errorf("the warnings: %s", warnings)
				}
			})
		})
	}
}

func TestRebuildWarnsOfAClusterKeyThatWasRotatedLater(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		earlier := c.trustAndBackUp("jane")
		c.must(c.api.RotateKey(c.Context()))
		c.Advance(3 * time.Second) // the rotation is backed up
		if clients, warnings := c.rebuildClients(earlier); clients != "jane" || !strings.Contains(warnings, "incus cluster rotate-key") {
			t.Errorf("the rebuilt cluster trusts %s, with the warnings: %s", clients, warnings)
		}
	})
}

func TestUnreadableLaterStateDoesNotPreventARebuild(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		earlier := c.trustAndBackUp("jane", "joe")
		c.must(c.api.DeleteCertificate(c.Context(), "joe"))
		c.Advance(3 * time.Second) // the revocation is backed up
		damaged := c.Restic.Truncate(repositoryURL, c.trustAndBackUp("tom"), "cluster.backup")
		if clients, warnings := c.rebuildClients(earlier); clients != "jane" || !strings.Contains(warnings, damaged[:8]+" are not applied") {
			t.Errorf("the rebuilt cluster trusts %s, with the warnings: %s", clients, warnings)
		}
	})
}
