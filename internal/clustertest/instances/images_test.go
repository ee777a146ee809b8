package instances_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

//test:quick
func TestImportReturnsWhenTheImageHasItsCopies(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		m2 := fixture.ServerNamed(c, "m2")
		fingerprint := clustertest.ImportImage(t, m2)
		for _, s := range c.Servers() {
			if _, err := os.Stat(filepath.Join(s.Dir(), "images", fingerprint)); err != nil {
				t.Errorf("%s has no copy: %v", s.Host, err)
			}
		}
		post := fixture.EmptyInstance("c1")
		post.Source = api.InstanceSource{Type: "image", Alias: "tiny"}
		fixture.Must(t, m2.Run(c.Context(), "POST", "/1.0/instances?target=m3", post))

		fixture.Must(t, m2.Run(c.Context(), "DELETE", "/1.0/images/"+fingerprint, nil))
		c.Eventually("the files are deleted", func() error {
			if left, _ := filepath.Glob(filepath.Join(m2.Dir(), "images", fingerprint)); len(left) > 0 {
				return fmt.Errorf("%s is left", left)
			}
			return nil
		})
	})
}

func TestFirstLaunchFromARemoteImage(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		remote := c.AddServer()
		fixture.Must(t, fixture.SetConfig(remote, "core.https_address", remote.Address()))
		fingerprint := clustertest.ImportImage(t, remote)
		certificate, err := os.ReadFile(filepath.Join(remote.Dir(), "server.crt"))
		fixture.Must(t, err)

		m2, post := fixture.ServerNamed(c, "m2"), fixture.EmptyInstance("c1")
		post.Source = api.InstanceSource{
			Type: "image", Alias: "tiny", Protocol: "incus", Server: "https://" + remote.Address(), Certificate: string(certificate),
		}
		fixture.Must(t, m2.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		if i := fixture.InstanceRow(m2, "c1"); i.Image != fingerprint || fixture.CheckRunning(m2, "c1") != nil {
			t.Errorf("the instance has the image %q: %v", i.Image, fixture.CheckRunning(m2, "c1"))
		}
	})
}
