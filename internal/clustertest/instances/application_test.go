package instances_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/hardware"
)

// importApplication imports an image with that config.json.
func importApplication(t *testing.T, s *clustertest.Server, alias, config string) {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	metadata := fmt.Sprintf("{architecture: %s, creation_date: 1}", hardware.Architecture())
	for _, file := range [][2]string{{"metadata.yaml", metadata}, {"config.json", config}, {"rootfs/app", alias}} {
		fixture.Must(t, w.WriteHeader(&tar.Header{Name: file[0], Size: int64(len(file[1])), Mode: 0o644, Uid: os.Getuid(), Gid: os.Getgid()}))
		_, err := w.Write([]byte(file[1]))
		fixture.Must(t, err)
	}
	fixture.Must(t, w.Close())
	c := s.Client()
	defer c.Close()
	op, err := c.ImportImage(s.C.Context(), client.ImageFile{Name: "app.tar", Content: &archive}, nil, true, nil, []string{alias})
	fixture.Must(t, err)
	fixture.Must(t, s.Do(s.C.Context(), "GET", "/1.0/operations/"+op.ID+"/wait", nil, nil))
}

func TestKeysOfAnApplicationFollowItsRootVolume(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		cluster := fixture.NewCluster(t, 2, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.WithRealPools}
		})
		c := fixture.Instance{Cluster: cluster, Owner: cluster.Servers()[0]}
		for _, s := range cluster.Servers() {
			fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/storage-pools?target="+s.Host, api.StoragePoolsPost{Name: "local", Driver: "dir"}, nil))
		}
		fixture.MustCreatePool(t, c.Owner, "local")
		clustertest.ImportImage(t, c.Owner)
		importApplication(t, c.Owner, "v1", `{"process": {"args": ["one", "a b"], "cwd": "/one", "env": ["V=1"]}}`)
		importApplication(t, c.Owner, "v2", `{"process": {"args": ["two"], "cwd": "/two", "user": {"uid": 2}}}`)
		importApplication(t, c.Owner, "broken", `{"process": 1}`)
		launch := func(name, alias string, config api.ConfigMap) error {
			post := fixture.EmptyInstance(name)
			post.Source, post.Config = api.InstanceSource{Type: "image", Alias: alias}, config
			return c.Run("POST", "?target=m1", post)
		}
		require := func(name, want string) {
			t.Helper()
			config := fixture.InstanceRow(c.Owner, name).Config
			var got []string
			for _, key := range []string{api.ApplicationKey, "oci.entrypoint", "oci.cwd", "oci.uid", "environment.V"} {
				got = append(got, config[key])
			}
			if strings.Join(got, "|") != want {
				t.Fatalf("%s has %q, want %q", name, strings.Join(got, "|"), want)
			}
		}
		rebuild := func(alias string) {
			c.MustRun("POST", "/c1/rebuild", api.InstanceRebuildPost{Source: api.InstanceSource{Type: "image", Alias: alias}})
		}

		for alias, want := range map[string]string{"broken": "parse config.json", "v1": `"root" is not a numeric ID`} {
			if err := launch("c1", alias, api.ConfigMap{"oci.uid": "root"}); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("launch of %s: %v, want %q", alias, err, want)
			}
		}
		fixture.Must(t, launch("system", "tiny", api.ConfigMap{"oci.uid": "root", api.ApplicationKey: "true"}))
		require("system", "|||root|")

		fixture.Must(t, launch("c1", "v1", api.ConfigMap{"oci.cwd": "/own", "environment.V": "1"}))
		require("c1", "true|one 'a b'|/own|0|1")
		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop", Force: true})
		if exit := fixture.InstanceRow(c.Owner, "c1").LastExit(); exit == nil || exit.Code != 137 {
			t.Errorf("the last exit is %v", exit)
		}
		rebuild("v2")
		require("c1", "true|two|/own|2|1")
		rebuild("tiny")
		require("c1", "||/own||1")
		rebuild("v1")
		require("c1", "true|one 'a b'|/own|0|1")

		copied := copyOf("c2")
		copied.Start = true
		c.MustRun("POST", "?target=m2", copied)
		require("c2", "true|one 'a b'|/own|0|1")
		app := cluster.Servers()[1].Containers.Spec(fixture.InstanceRow(c.Owner, "c2").ID).Application
		if app == nil || fmt.Sprintf("%q %s %v", app.Args, app.Dir, app.Environment) != `["one" "a b"] /own map[V:1]` {
			t.Errorf("the copy runs %+v", app)
		}
	})
}
