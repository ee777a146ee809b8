package backups_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

const repositoryURL = "rest:https://user:hunter2@backup.example/cluster"

var connection = api.BackupConnection{URL: repositoryURL, Password: "correct-horse"}

// A cluster has the pool "local" and the repository "offsite". Its last member has the running instance "web", which attaches the
// volume "data". Both have a file with the text "one".
type cluster struct {
	*clustertest.Cluster
	t *testing.T
	// first receives the requests, and owner has the instance.
	first, owner *clustertest.Server
	api          *client.Client
	// ahead is how far the wall clocks of all servers are ahead of the virtual time.
	ahead atomic.Int64
}

func newCluster(t *testing.T, size int, options ...func(*clustertest.Server)) *cluster {
	t.Helper()
	c := newEmptyCluster(t, size, options...)
	c.addRepository(api.ConfigMap{api.RepositoryDefaultSchedule: rare})
	c.launch("default", "web", "data")
	c.write("web", "data", "one")
	return c
}

// newEmptyCluster returns a cluster that has only the pool.
func newEmptyCluster(t *testing.T, size int, options ...func(*clustertest.Server)) *cluster {
	t.Helper()
	c := &cluster{t: t}
	c.Cluster = fixture.NewCluster(t, size, func(string) []func(*clustertest.Server) {
		return append(slices.Clone(options), clustertest.WithRealPools, clustertest.WithClock(c.now))
	})
	c.use(c.Servers()[0])
	c.owner = c.Servers()[size-1]
	fixture.MustCreatePool(t, c.first, "local")
	return c
}

// addRepository adds the repository "offsite".
func (c *cluster) addRepository(config api.ConfigMap) {
	c.t.Helper()
	post := api.BackupRepositoriesPost{Name: "offsite", Connection: connection}
	post.Config = config
	c.must(c.api.AddBackupRepository(c.Context(), post))
}

func (c *cluster) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// skip advances the wall clocks, which costs no heartbeats, and waits until the members have looked at their schedules.
func (c *cluster) skip(d time.Duration) {
	c.ahead.Add(int64(d))
	c.Advance(70 * time.Second)
}

func (c *cluster) use(s *clustertest.Server) { c.first, c.api = s, s.Client() }

func (c *cluster) must(err error) {
	c.t.Helper()
	fixture.Must(c.t, err)
}

// launch starts an instance with a volume. Neither is backed up unless the test asks for it.
func (c *cluster) launch(project, name, volume string) {
	c.t.Helper()
	c.launchWith(project, name, volume,
		api.ConfigMap{api.BackupsRepository: "offsite", api.BackupsSchedule: "@never"}, api.ConfigMap{api.BackupsSchedule: "@never"})
}

func (c *cluster) launchWith(project, name, volume string, config, volumeConfig api.ConfigMap) {
	c.t.Helper()
	query, post := "?project="+project+"&target="+c.owner.Host, fixture.EmptyInstance(name)
	post.Devices["data"] = api.ConfigMap{"type": "disk", "pool": "local", "source": volume, "path": "/var/data"}
	post.Config = config
	volumePost := api.StorageVolumesPost{Name: volume}
	volumePost.Config = volumeConfig
	c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes+query, volumePost, nil))
	c.must(c.first.Run(c.Context(), "POST", "/1.0/instances"+query, post))
}

// paths returns the files of an instance and a volume of the default project, on the member that has the instance.
func (c *cluster) paths(instance, volume string) []string {
	c.t.Helper()
	c.must(c.first.Do(c.Context(), "GET", "/1.0/instances/"+instance, nil, nil)) // the member catches up
	row := fixture.InstanceRow(c.first, instance)
	host := c.first
	if name := c.first.View().MemberName(row.MemberID); len(c.Running()) > 1 {
		host = fixture.ServerNamed(c.Cluster, name)
	}
	pool := filepath.Join(host.Dir(), "storage-pools", "local")
	return []string{filepath.Join(pool, "containers", row.Root(), "rootfs", "file"), filepath.Join(pool, "custom", "default_"+volume, "file")}
}

func (c *cluster) write(instance, volume, text string) {
	c.t.Helper()
	for _, path := range c.paths(instance, volume) {
		c.must(os.WriteFile(path, []byte(text), 0o600))
	}
}

// content returns the texts in the instance and in the volume.
func (c *cluster) content(instance, volume string) string {
	c.t.Helper()
	var texts []string
	for _, path := range c.paths(instance, volume) {
		text, err := os.ReadFile(path)
		texts = append(texts, cmp.Or(string(text), fmt.Sprint(err)))
	}
	return strings.Join(texts, " ")
}

func (c *cluster) requireContent(instance, volume, want string) {
	c.t.Helper()
	if got := c.content(instance, volume); got != want {
		c.t.Fatalf("%s and %s have %q, want %q", instance, volume, got, want)
	}
}

// await returns the function that waits for an operation that a client has begun.
func (c *cluster) await(by *client.Client) func(*api.Operation, error) error {
	return func(op *api.Operation, err error) error {
		if err == nil {
			_, err = by.Wait(c.Context(), op, nil)
		}
		return err
	}
}

func (c *cluster) status(by *client.Client, name string) api.BackupStatus {
	c.t.Helper()
	all, err := by.BackupStatuses(c.Context(), false)
	c.must(err)
	n := slices.IndexFunc(all, func(s api.BackupStatus) bool { return s.Name == name })
	if n < 0 {
		c.t.Fatalf("%s has no status in %+v", name, all)
	}
	return all[n]
}

func (c *cluster) tryBackUp(by *client.Client, name string) error {
	return c.await(by)(by.CreateOffsiteBackup(c.Context(), "offsite", c.status(by, name).SubjectID))
}

// backUp takes a backup, and returns it.
func (c *cluster) backUp(name string) api.OffsiteBackup {
	c.t.Helper()
	c.Advance(time.Second) // backups are ordered by their times
	c.must(c.tryBackUp(c.api, name))
	all := c.backups(c.api, name)
	return all[len(all)-1]
}

// backups lists the backups with a name; "" stands for the cluster state.
func (c *cluster) backups(by *client.Client, name string) []api.OffsiteBackup {
	c.t.Helper()
	all, err := by.OffsiteBackups(c.Context(), "offsite", false)
	c.must(err)
	return slices.DeleteFunc(all, func(b api.OffsiteBackup) bool { return b.Name != name })
}

func (c *cluster) restore(b api.OffsiteBackup, post api.OffsiteRestorePost) error {
	return c.await(c.api)(c.api.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, post))
}

func fileIn(b api.OffsiteBackup, path string) client.BackupPath {
	return client.BackupPath{Repository: b.Repository, ID: b.ID, Path: path}
}

func (c *cluster) act(action string) error {
	return c.await(c.api)(c.api.RunOnBackupRepository(c.Context(), "offsite", api.BackupRepositoryStatePost{Action: action}))
}

func (c *cluster) set(path string, config api.ConfigMap) {
	c.t.Helper()
	c.must(c.first.Do(c.Context(), "PATCH", path, map[string]any{"config": config}, nil))
}

func (c *cluster) deleteInstance(name string) {
	c.t.Helper()
	c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/"+name+"/state", api.InstanceStatePut{Action: "stop", Force: true}))
	c.must(c.first.Run(c.Context(), "DELETE", "/1.0/instances/"+name, nil))
}

// warning returns the message of the open warning of a type; "" if there is none.
func (c *cluster) warning(kind string) string {
	c.t.Helper()
	all, err := fixture.Warnings(c.first)
	c.must(err)
	for _, w := range all {
		if w.Type == kind && w.Status != api.WarningResolved {
			return w.LastMessage
		}
	}
	return ""
}

func (c *cluster) awaitWarning(kind string, open bool) {
	c.t.Helper()
	c.Eventually(fmt.Sprintf("the warning %q is open: %t", kind, open), func() error {
		if message := c.warning(kind); (message != "") != open {
			return fmt.Errorf("its message is %q", message)
		}
		return nil
	})
}

// checkWindowOpen fails unless a maintenance has reserved the repository.
func (c *cluster) checkWindowOpen() error {
	r, err := c.first.View().BackupRepository("offsite")
	if err == nil && !r.Window.IsOpen(c.now()) {
		return errors.New("the maintenance window is closed")
	}
	return err
}

func (c *cluster) awaitWindow() {
	c.t.Helper()
	c.Eventually("the maintenance begins", c.checkWindowOpen)
}

// requireRunning requires that an operation does not end for the time d.
func (c *cluster) requireRunning(d time.Duration, op *api.Operation) {
	c.t.Helper()
	c.Consistently(d, op.Description+" waits", func() error {
		now, err := c.api.Operation(c.Context(), op.ID)
		if err != nil {
			return err
		}
		return fixture.CheckEqual(now.StatusCode, api.Running)
	})
}

func (c *cluster) awaitClosed(caught <-chan struct{}) {
	c.t.Helper()
	select {
	case <-caught:
	case <-time.After(10 * time.Minute):
		c.t.Fatal("the failpoint is not reached")
	}
}

func requireReason(t *testing.T, err error, reason api.Reason, texts ...string) {
	t.Helper()
	fixture.Must(t, fixture.CheckReason(err, reason))
	fixture.RequireMentions(t, err, texts...)
}
