package instances_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

var remoteModes = []string{api.ModePull, api.ModePush, api.ModeRelay}

// addRemote adds a cluster of two members, with the pool "local", to the network of c.
func addRemote(t *testing.T, c *clustertest.Cluster, prepare ...func(*clustertest.Server)) (first, second *clustertest.Server) {
	first = c.AddServer(prepare...)
	first.MustBootstrap()
	second = c.AddServer(prepare...)
	second.MustJoin(first)
	for _, s := range []*clustertest.Server{first, second} {
		post := api.StoragePoolsPost{Name: "local", Driver: "dir"}
		fixture.Must(t, first.Do(c.Context(), "POST", "/1.0/storage-pools?target="+s.Host, post, nil))
	}
	fixture.MustCreatePool(t, first, "local")
	return first, second
}

// clientOf returns a client on a host of its own.
func clientOf(s *clustertest.Server) *client.Client {
	c := client.Unix(s.Host+":1", client.Options{Dial: dialFromLaptop(s.C)})
	s.C.T.Cleanup(c.Close)
	return c
}

func dialFromLaptop(c *clustertest.Cluster) client.DialFunc {
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		return c.Net.Dialer("laptop")(ctx, address)
	}
}

// A clusterPair has the running instance c1 with the snapshot s0 on m1, and a second cluster. The client and the other cluster
// talk to the members m2 and m3, so that every request and WebSocket is forwarded.
type clusterPair struct {
	fixture.Instance
	entry, target *clustertest.Server
}

func newClusterPair(t *testing.T, prepareTarget ...func(*clustertest.Server)) clusterPair {
	c := clusterPair{Instance: newInstanceFixture(t, 2, fixture.Unprepared)}
	c.Snapshot("c1", "s0")
	c.Write("now")
	c.entry, c.target = addRemote(t, c.Cluster, prepareTarget...)
	return c
}

func (c clusterPair) remoteCopy(mode string) client.RemoteCopy {
	return client.RemoteCopy{Source: clientOf(c.Servers()[1]), Target: clientOf(c.entry).WithTarget(c.target.Host), Mode: mode}
}

// request returns the request for a copy of c1.
func (c clusterPair) request(name string, options api.InstanceSource) api.InstancesPost {
	put := instances.Show(c.Owner.View().View, fixture.InstanceRow(c.Owner, "c1"), nil).InstancePut
	put.Config = state.WithoutVolatile(put.Config)
	return api.InstancesPost{Name: name, InstancePut: put, Source: options}
}

func (c clusterPair) copy(mode, source, name string, options api.InstanceSource) error {
	return c.remoteCopy(mode).Instance(c.T.Context(), source, c.request(name, options))
}

// want checks the files of a copy and of its snapshots.
func (c clusterPair) want(name, want string) {
	c.T.Helper()
	i := fixture.InstanceRow(c.target, name)
	got := c.target.Containers.Content(i.Root())
	for _, snap := range c.target.View().Snapshots(i.ID) {
		got += " " + snap.Name + "=" + c.target.Containers.Content(snap.ID)
	}
	if got != want {
		c.T.Errorf("%s has %q, want %q", name, got, want)
	}
}

// requireUntouched waits until the target is empty, and the source runs and is not locked.
func (c clusterPair) requireUntouched() {
	c.T.Helper()
	c.Eventually("the target is empty", func() error {
		if rows, roots := c.target.View().Instances(""), c.target.Containers.Roots(); len(rows)+len(roots) > 0 {
			return fmt.Errorf("it has %d rows and the volumes %v", len(rows), roots)
		}
		return nil
	})
	c.Eventually("the source is idle", func() error {
		put := api.InstanceStatePut{Action: "restart", Force: true}
		return errors.Join(fixture.CheckRunning(c.Owner, "c1"), c.Run("PUT", "/c1/state", put))
	})
	if c.State() != "now/now" {
		c.T.Errorf("the source has %s", c.State())
	}
}

func TestInstanceIsCopiedToAnotherClusterAndRefreshed(t *testing.T) {
	for _, mode := range remoteModes {
		t.Run(mode, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newClusterPair(t)
				fixture.Must(t, c.copy(mode, "c1", "whole", api.InstanceSource{}))
				c.want("whole", "now s0=then")
				if i := fixture.InstanceRow(c.target, "whole"); i.Running ||
					i.Config["volatile.uuid"] == fixture.InstanceRow(c.Owner, "c1").Config["volatile.uuid"] {
					t.Errorf("the copy runs, or has the identity of its source: %+v", i)
				}
				fixture.Must(t, c.copy(mode, "c1", "alone", api.InstanceSource{InstanceOnly: true}))
				c.want("alone", "now")
				fixture.Must(t, c.copy(mode, "c1/s0", "old", api.InstanceSource{}))
				c.want("old", "then")
				if err := c.copy(mode, "c1", "whole", api.InstanceSource{}); !errors.Is(err, api.Conflict) {
					t.Errorf("second copy: %v", err)
				}

				fixture.Must(t, c.entry.Run(c.Context(), "POST", "/1.0/instances/whole/snapshots", api.InstanceSnapshotsPost{Name: "own"}))
				c.Write("later")
				c.Snapshot("c1", "s1")
				c.MustRun("DELETE", "/c1/snapshots/s0", nil)
				c.Write("last")
				fixture.Must(t, c.copy(mode, "c1", "whole", api.InstanceSource{Refresh: true}))
				c.want("whole", "last own=now s1=later")
			})
		})
	}
}

// cancelRunning cancels the running operations in the cluster of s.
func cancelRunning(s *clustertest.Server) {
	var ops map[string][]api.Operation
	err := s.Do(s.C.Context(), "GET", "/1.0/operations?recursion=1", nil, &ops)
	for _, op := range ops["running"] {
		err = errors.Join(err, s.Do(s.C.Context(), "DELETE", "/1.0/operations/"+op.ID, nil, nil))
	}
	if err != nil || len(ops["running"]) == 0 {
		s.C.T.Fatalf("cancel %v: %v", ops, err)
	}
}

func TestCopyThatPrecedesADeletionIsVerifiedInEveryPart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		source := c.Servers()[1]
		_, target := addRemote(t, c.Cluster, clustertest.WithRealPools)
		root := fixture.InstanceRow(source, "c1").Root()
		post := fixture.EmptyInstance("c1")
		post.Architecture, post.Start = fixture.InstanceRow(source, "c1").Architecture, false
		// send returns whether the root volume and the newest snapshot were compared.
		send := func(options api.InstanceSource) (volume, snapshot bool) {
			var sent storage.Outgoing
			source.BeforeSend.Store(new(func(out *storage.Outgoing) { sent = *out }))
			post.Source = options
			r := client.RemoteCopy{Source: clientOf(source), Target: clientOf(target).WithTarget(target.Host), Verify: true}
			fixture.Must(t, r.Instance(t.Context(), "c1", post))
			from := sent.Sources[0]
			wasEqual := func(id string) bool {
				return sent.Verify != nil && sent.Verify.WasEqual(from.Pool, storage.ContainerVolume(root), id)
			}
			return wasEqual(""), wasEqual(from.Snapshots[len(from.Snapshots)-1].ID)
		}
		if volume, snapshot := send(api.InstanceSource{AllowInconsistent: true}); volume || !snapshot {
			t.Errorf("the copy of the running container has compared the volume: %v, the snapshot: %v", volume, snapshot)
		}
		fixture.Must(t, source.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "between"}))
		fixture.Must(t, source.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		if volume, snapshot := send(api.InstanceSource{Refresh: true}); !volume || !snapshot {
			t.Errorf("the refresh has compared the volume: %v, the snapshot: %v", volume, snapshot)
		}
	})
}

func TestSecretsOfACopyAreHiddenSingleUseAndExpire(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newInstanceFixture(t, 2, fixture.Unprepared)
		offer := func() (op api.Operation) {
			fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/instances/c1", api.RemoteCopyPost{Migration: true}, &op))
			return op
		}
		transport := &http.Transport{DialContext: dialFromLaptop(c.Cluster), TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
		defer transport.CloseIdleConnections()
		connect := func(host, id string, secret any, want int) {
			t.Helper()
			url := fmt.Sprintf("https://%s:8443/1.0/operations/%s/websocket?secret=%s", host, id, secret)
			conn, response, err := websocket.Dial(c.Context(), url, &websocket.DialOptions{HTTPClient: &http.Client{Transport: transport}})
			if err == nil {
				t.Cleanup(func() { conn.CloseNow() })
			}
			if response == nil || response.StatusCode != want {
				t.Errorf("%s: %v, want the status %d", host, err, want)
			}
		}
		op, other := offer(), offer()
		secret := op.Metadata[api.SocketControl].(string)
		var listed json.RawMessage
		fixture.Must(t, c.Owner.Do(c.Context(), "GET", "/1.0/operations?recursion=1", nil, &listed))
		if !strings.Contains(string(listed), op.ID) || strings.Contains(string(listed), secret) {
			t.Errorf("operations: %s", listed)
		}
		for _, host := range []string{"m1", "m2"} {
			connect(host, op.ID, "wrong", http.StatusForbidden)
			connect(host, other.ID, secret, http.StatusForbidden)
		}
		connect("m2", op.ID, secret, http.StatusSwitchingProtocols)
		connect("m1", op.ID, secret, http.StatusForbidden)

		if _, err := clientOf(c.Owner).Wait(t.Context(), &other, nil); !errors.Is(err, api.Timeout) {
			t.Errorf("an operation without a peer: %v", err)
		}
		connect("m1", other.ID, other.Metadata[api.SocketControl], http.StatusForbidden)
	})
}

func TestCopyFromAnotherClusterPassesTheRulesOfItsProject(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newClusterPair(t)
		c.Set(api.ConfigMap{"security.nesting": "true"})
		c.Snapshot("c1", "nested")
		rules := api.ConfigMap{
			"restricted": "true", "restricted.snapshots": "allow", "restricted.devices.nic": "allow", "restricted.cluster.target": "allow",
		}
		post := api.ProjectsPost{Name: "shop", ProjectPut: api.ProjectPut{Config: rules}}
		fixture.Must(t, c.entry.Do(c.Context(), "POST", "/1.0/projects", post, nil))
		r := c.remoteCopy(api.ModePull)
		r.Target = r.Target.WithProject("shop")
		refused := func(err error) {
			t.Helper()
			if !errors.Is(err, api.ProjectRestricted) || !strings.Contains(err.Error(), "nesting") {
				t.Errorf("got %v, want a refusal of nesting", err)
			}
		}
		refused(r.Instance(t.Context(), "c1", c.request("c2", api.InstanceSource{})))
		c.Set(api.ConfigMap{"security.nesting": ""})
		c.requireUntouched()
		fixture.Must(t, r.Instance(t.Context(), "c1", c.request("c2", api.InstanceSource{})))
		refused(c.entry.Run(c.Context(), "PUT", "/1.0/instances/c2?project=shop", api.InstancePut{Restore: "nested"}))
	})
}

//test:quick
func TestASnapshotWithADeletedProfileIsCopiedToAnotherCluster(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newClusterPair(t)
		trial := api.ProfilesPost{Name: "trial"}
		fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/profiles", trial, nil))
		c.MustRun("PATCH", "/c1", map[string]any{"profiles": []string{"default", "trial"}})
		c.Snapshot("c1", "old")
		c.MustRun("PATCH", "/c1", map[string]any{"profiles": []string{"default"}})
		fixture.Must(t, c.Owner.Do(c.Context(), "DELETE", "/1.0/profiles/trial", nil, nil))
		fixture.Must(t, c.copy(api.ModePull, "c1", "c2", api.InstanceSource{}))
		fixture.Must(t, c.copy(api.ModePull, "c1", "c2", api.InstanceSource{Refresh: true}))

		restore := func() error {
			return c.entry.Run(c.Context(), "PUT", "/1.0/instances/c2", api.InstancePut{Restore: "old"})
		}
		if err := restore(); !errors.Is(err, api.NotFound) || !strings.Contains(err.Error(), "trial") {
			t.Errorf("the restore without the profile: %v", err)
		}
		fixture.Must(t, c.entry.Do(c.Context(), "POST", "/1.0/profiles", trial, nil))
		fixture.Must(t, restore())
	})
}

func TestVolumeIsCopiedToAnotherClusterAndRefreshed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1 := withVolume(t, 1, fixture.Unprepared)
		entry, target := addRemote(t, c, clustertest.WithRealPools)
		copyAs := func(mode, name string, source api.StorageVolumeSource) {
			t.Helper()
			r := client.RemoteCopy{Source: clientOf(m1), Target: clientOf(entry).WithTarget(target.Host), Mode: mode}
			source.Pool = "local"
			fixture.Must(t, r.Volume(t.Context(), source, "local", api.StorageVolumesPost{Name: name}))
		}
		for _, mode := range remoteModes {
			copyAs(mode, mode, api.StorageVolumeSource{Name: "data"})
			wantContent(t, target, mode, "new")
		}
		copyAs(api.ModePull, "old", api.StorageVolumeSource{Name: "data/snap0"})
		wantContent(t, target, "old", "old")
		copyAs(api.ModePush, "alone", api.StorageVolumeSource{Name: "data", VolumeOnly: true})

		fixture.Must(t, m1.Run(c.Context(), "POST", fixture.CustomVolumes+"/data/snapshots", api.StorageVolumeSnapshotsPost{}))
		fixture.Must(t, os.WriteFile(volumeFile(m1, "data"), []byte("newest"), 0o600))
		copyAs(api.ModePull, "pull", api.StorageVolumeSource{Name: "data", Refresh: true})
		wantContent(t, target, "pull", "newest")
		if got := volumeSnapshots(t, entry, "pull") + "," + volumeSnapshots(t, entry, "alone"); got != "/snap0/snap1," {
			t.Errorf("snapshots: %s", got)
		}
		fixture.Must(t, fixture.RestoreVolume(entry, "pull", "snap0"))
		wantContent(t, target, "pull", "old")

		// A dir pool has no quotas, so only the transfer keeps a source from exceeding the size that the request claims.
		fixture.Must(t, os.WriteFile(volumeFile(m1, "data"), bytes.Repeat([]byte("x"), 4<<20), 0o600))
		before := poolContent(target)
		small := api.StorageVolumesPost{Name: "small", StorageVolumePut: api.StorageVolumePut{Config: api.ConfigMap{"size": "1MiB"}}}
		err := client.RemoteCopy{Source: clientOf(m1), Target: clientOf(target)}.Volume(t.Context(),
			api.StorageVolumeSource{Pool: "local", Name: "data"}, "local", small)
		if !errors.Is(err, api.TooLarge) {
			t.Errorf("a source that exceeds the size: %v", err)
		}
		c.Eventually("nothing is left of the copy", func() error {
			if now := poolContent(target); !slices.Equal(now, before) {
				return fmt.Errorf("the pool has %v", now)
			}
			return nil
		})
	})
}
