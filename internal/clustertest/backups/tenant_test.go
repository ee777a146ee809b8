package backups_test

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
	"incusd/internal/trust"
)

// addTenant creates a restricted project with the instance "web", and returns a client that may use only that project.
func (c *cluster) addTenant(project string, config api.ConfigMap) *client.Client {
	c.t.Helper()
	config["restricted"], config["restricted.devices.nic"] = "true", "allow"
	c.must(c.first.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: project, ProjectPut: api.ProjectPut{Config: config}}, nil))
	c.launch(project, "web", "tenant-data")
	pair, err := trust.Generate(trust.Client)
	c.must(err)
	post := map[string]any{"type": "client", "certificate": trust.EncodePEM(pair.Cert), "restricted": true, "projects": []string{project}}
	c.must(c.first.Do(c.Context(), "POST", "/1.0/certificates", post, nil))
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return c.Net.Dialer("laptop")(ctx, address)
	}
	tenant := client.HTTPS(c.first.Address(), &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair.TLS}}, client.Options{Dial: dial})
	c.t.Cleanup(tenant.Close)
	return tenant.WithProject(project)
}

func TestTenantSeesAndRestoresOnlyItsOwnBackups(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		foreign := c.backUp("web")
		red := c.addTenant("red", api.ConfigMap{})
		requireReason(t, c.tryBackUp(red, "web"), api.ProjectRestricted, "restricted.backups")
		c.set("/1.0/projects/red", api.ConfigMap{"restricted.backups": "allow", "limits.instances": "1"})
		c.must(c.tryBackUp(red, "web"))

		own, err := red.OffsiteBackups(c.Context(), "offsite", true)
		if err != nil || len(own) != 1 || own[0].Project != "red" {
			t.Fatalf("the tenant sees %+v, %v", own, err)
		}
		restore := func(id string, post api.OffsiteRestorePost) error {
			return c.await(red)(red.RestoreOffsiteBackup(c.Context(), "offsite", id, post))
		}
		_, files := red.OffsiteBackupFiles(c.Context(), fileIn(foreign, "/"))
		_, other := red.CreateOffsiteBackup(c.Context(), "offsite", foreign.SubjectID)
		for _, err := range []error{files, other, restore(foreign.ID, api.OffsiteRestorePost{Name: "stolen", Copy: true})} {
			requireReason(t, err, api.NotFound)
		}
		requireReason(t, restore(own[0].ID, api.OffsiteRestorePost{Name: "second", Copy: true}), api.ProjectLimit)
		c.must(restore(own[0].ID, api.OffsiteRestorePost{Replace: true}))

		c.Restic.SetHook(func(context.Context, string, restic.Repository) error {
			return api.Errorf(api.Unavailable, "backup.example is down")
		})
		_, listing := red.OffsiteBackups(c.Context(), "offsite", false)
		shown, _, err := red.BackupRepository(c.Context(), "offsite")
		c.must(err)
		for _, text := range []string{listing.Error(), c.tryBackUp(red, "web").Error(), c.status(red, "web").Problem, shown.URL} {
			if strings.Contains(text, "backup.example") {
				t.Errorf("the tenant learns the repository's address: %s", text)
			}
		}
		c.Restic.SetHook(nil)

		c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web/state?project=red", api.InstanceStatePut{Action: "stop", Force: true}))
		c.must(c.first.Run(c.Context(), "DELETE", "/1.0/instances/web?project=red", nil))
		c.must(c.first.Do(c.Context(), "DELETE", fixture.CustomVolumes+"/tenant-data?project=red", nil, nil))
		c.must(c.first.Do(c.Context(), "DELETE", "/1.0/projects/red", nil, nil))
		successor := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		if seen, admin := c.backups(successor, "web"), c.backups(c.api.WithProject("red"), "web"); len(seen) != 0 || len(admin) != 1 {
			t.Errorf("a new project of the same name sees %+v, and an administrator %+v", seen, admin)
		}
	})
}

func TestTenantCannotReadAVolumeOfTheDefaultProjectThroughItsBackup(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		lean := c.addTenant("lean", api.ConfigMap{"restricted.backups": "allow", "features.storage.volumes": "false"})
		c.must(c.tryBackUp(lean, "web"))
		b := c.backups(lean, "web")[0]
		_, err := lean.OffsiteBackupFiles(c.Context(), fileIn(b, "/var/data"))
		requireReason(t, err, api.NotAuthorized, "default")
		_, err = lean.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, api.OffsiteRestorePost{VolumeID: b.Volumes[0].SubjectID, Replace: true})
		requireReason(t, err, api.NotAuthorized, "default")
	})
}

func TestTenantCannotExpireWhatTheRepositoryKeeps(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		c.set("/1.0/instances/web?project=red", api.ConfigMap{api.BackupsKeep: "last=1"})
		for range 3 {
			c.Advance(time.Second) // backups are ordered by their times
			c.must(c.tryBackUp(red, "web"))
		}
		// The default's rules are not used up, so they keep the oldest backup too.
		for n, keep := range []string{"last=3", "", "last=1"} {
			c.set(repositoryPath, api.ConfigMap{"restricted.keep": keep})
			c.must(c.act(api.RepositoryPrune))
			if left := c.backups(red, "web"); len(left) != 3-n {
				t.Errorf("restricted.keep=%s has left %d backups", keep, len(left))
			}
		}
	})
}

func TestTenantSeesTheFailuresThatItsOwnFilesCause(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		c.must(c.tryBackUp(red, "web"))
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			return map[string]error{
				"Backup":  api.Errorf(api.SourceUnreadable, "file name too long"),
				"Restore": api.Errorf(api.DiskFull, "the files don't fit"),
			}[method]
		})
		fixture.RequireMentions(t, c.tryBackUp(red, "web"), "name too long")
		if problem := c.status(red, "web").Problem; !strings.Contains(problem, "name too long") {
			t.Errorf("the problem is %q", problem)
		}
		id := c.backups(red, "web")[0].ID
		err := c.await(red)(red.RestoreOffsiteBackup(c.Context(), "offsite", id, api.OffsiteRestorePost{Replace: true}))
		fixture.RequireMentions(t, err, "don't fit")
	})
}

func TestTenantRestoresNoPrivilegedContainerInAnOrdinaryProject(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{})
		c.set("/1.0/projects/red", api.ConfigMap{"restricted": "false"})
		c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web/state?project=red", api.InstanceStatePut{Action: "stop", Force: true}))
		c.set("/1.0/instances/web?project=red", api.ConfigMap{"security.privileged": "true"})
		c.must(c.tryBackUp(red, "web"))
		own, err := red.OffsiteBackups(c.Context(), "offsite", false)
		c.must(err)
		restore := func(post api.OffsiteRestorePost) error {
			return c.await(red)(red.RestoreOffsiteBackup(c.Context(), "offsite", own[0].ID, post))
		}
		requireReason(t, restore(api.OffsiteRestorePost{Name: "second", Copy: true}), api.ProjectRestricted)
		requireReason(t, restore(api.OffsiteRestorePost{Replace: true, DiskOnly: true}), api.ProjectRestricted)
		c.set("/1.0/instances/web?project=red", api.ConfigMap{"security.privileged": "false"})
		requireReason(t, restore(api.OffsiteRestorePost{Replace: true}), api.ProjectRestricted)
		c.must(restore(api.OffsiteRestorePost{Replace: true, DiskOnly: true}))
	})
}
