package instances_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/workload/instances"
)

func TestRestoreOnDirReusesOnlyTheFilesOfAStoppedContainer(t *testing.T) {
	for _, test := range []struct {
		crashAt, want string
		running       bool
	}{{instances.PointVolumeCreated, "now!", false}, {instances.PointRebuilt, "then", false}, {"", "then", false}, {"", "then", true}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				trap, pool := fixture.NewTrap(test.crashAt), t.TempDir()
				trap.Armed.Store(false)
				cluster := fixture.NewCluster(t, 1, func(host string) []func(*clustertest.Server) {
					return append(fixture.TrapOn("m1", trap)(host), clustertest.WithRealPools)
				})
				c, post := fixture.Instance{Cluster: cluster, Owner: cluster.Servers()[0]}, fixture.EmptyInstance("c1")
				definition := api.StoragePoolsPost{Name: "local", Driver: "dir"}
				definition.Config = api.ConfigMap{"source": pool}
				fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/storage-pools?target=m1", definition, nil))
				fixture.MustCreatePool(t, c.Owner, "local")
				post.Start = test.running
				c.MustRun("POST", "?target=m1", post)
				at := func(name string) string {
					return filepath.Join(pool, "containers", fixture.InstanceRow(c.Owner, "c1").Root(), "rootfs", name)
				}
				fixture.Must(t, os.WriteFile(at("same"), []byte("same"), 0o600))
				fixture.Must(t, os.WriteFile(at("state"), []byte("then"), 0o600))
				c.Snapshot("c1", "old")
				fixture.Must(t, os.WriteFile(at("state"), []byte("now!"), 0o600))
				file, err := os.Open(at("same")) // which keeps its inode number from being reused
				fixture.Must(t, err)
				defer file.Close()

				oneRoot := func() error {
					if roots, err := os.ReadDir(filepath.Join(pool, "containers")); err != nil || len(roots) != 1 {
						return fmt.Errorf("the root volumes are %v: %v", roots, err)
					}
					return nil
				}
				reuses := storage.New(storage.Config{}).ReusesFiles(storage.Pool{Driver: "dir", Config: definition.Config}) && !test.running
				if test.crashAt != "" {
					trap.Armed.Store(true)
					go func() { _ = c.Run("PUT", "/c1", api.InstancePut{Restore: "old"}) }()
					<-trap.Caught
					fixture.KillBlocked(cluster, c.Owner, trap.Release)
					c.Owner.MustStart()
				} else if c.MustRun("PUT", "/c1", api.InstancePut{Restore: "old"}); reuses {
					fixture.Must(t, oneRoot())
				}
				cluster.Eventually("one root volume is left", oneRoot)
				if got, err := os.ReadFile(at("state")); string(got) != test.want {
					t.Errorf("the state is %q (%v), want %q", got, err, test.want)
				}
				before, _ := file.Stat()
				after, err := os.Stat(at("same"))
				if want := reuses || test.want == "now!"; err != nil || os.SameFile(before, after) != want {
					t.Errorf("the unchanged file has its former inode: %t (%v), want %t", os.SameFile(before, after), err, want)
				}
			})
		})
	}
}
