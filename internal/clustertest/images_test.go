package clustertest_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/host/hardware"
)

// importImage imports a public image with the alias "tiny", and returns its fingerprint.
func importImage(t *testing.T, s *clustertest.Server) string {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, file := range [][2]string{
		{"metadata.yaml", fmt.Sprintf("{architecture: %s, creation_date: 1}", hardware.Architecture())},
		{"rootfs/init", "init"},
	} {
		must(t, w.WriteHeader(&tar.Header{Name: file[0], Size: int64(len(file[1])), Mode: 0o644, Uid: os.Getuid(), Gid: os.Getgid()}))
		_, err := w.Write([]byte(file[1]))
		must(t, err)
	}
	must(t, w.Close())
	c := s.Client()
	defer c.Close()
	op, err := c.ImportImage(s.C.Context(), client.ImageFile{Name: "tiny.tar", Content: &archive}, nil, true, nil, []string{"tiny"})
	must(t, err)
	var done api.Operation
	must(t, s.Do(s.C.Context(), "GET", "/1.0/operations/"+op.ID+"/wait", nil, &done))
	if done.StatusCode != api.Success {
		t.Fatalf("import: %s", done.Err)
	}
	return done.Metadata["fingerprint"].(string)
}

func TestImportReturnsWhenTheImageHasItsCopies(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 3, unprepared)
		withRoles(c, voters("m1", "m2", "m3"))
		m2 := serverOf(c, "m2")
		fingerprint := importImage(t, m2)
		for _, s := range c.Servers() {
			if _, err := os.Stat(filepath.Join(s.Dir(), "images", fingerprint)); err != nil {
				t.Errorf("%s has no copy: %v", s.Host, err)
			}
		}
		post := emptyInstance("c1")
		post.Source = api.InstanceSource{Type: "image", Alias: "tiny"}
		must(t, m2.Run(c.Context(), "POST", "/1.0/instances?target=m3", post))

		must(t, m2.Run(c.Context(), "DELETE", "/1.0/images/"+fingerprint, nil))
		c.Eventually("the files are deleted", func() error {
			if left, _ := filepath.Glob(filepath.Join(m2.Dir(), "images", fingerprint)); len(left) > 0 {
				return fmt.Errorf("%s is left", left)
			}
			return nil
		})
	})
}

func TestFirstLaunchFromARemoteImage(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 3, unprepared)
		withRoles(c, voters("m1", "m2", "m3"))
		remote := c.AddServer()
		must(t, set(remote, "core.https_address", remote.Address()))
		fingerprint := importImage(t, remote)
		certificate, err := os.ReadFile(filepath.Join(remote.Dir(), "server.crt"))
		must(t, err)

		m2, post := serverOf(c, "m2"), emptyInstance("c1")
		post.Source = api.InstanceSource{Type: "image", Alias: "tiny", Protocol: "incus", Server: "https://" + remote.Address(), Certificate: string(certificate)}
		must(t, m2.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		if i := row(m2, "c1"); i.Image != fingerprint || runs(m2, "c1") != nil {
			t.Errorf("the instance has the image %q: %v", i.Image, runs(m2, "c1"))
		}
	})
}
