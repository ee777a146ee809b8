package hosts

import (
	"os"
	"testing"

	"incusd/internal/testenv/registry"
)

func TestOCIArchivesAreLaunchedAndUpdated(t *testing.T) {
	h := newOCILab(t).host("server1", "192.0.2.101")
	image := func(version string) registry.Image {
		return registry.Busybox(t, registry.Config{
			Cmd: []string{"sleep", "1000"}, Env: []string{"VERSION=" + version},
			Healthcheck: &registry.Healthcheck{Test: []string{"CMD", "true"}},
		})
	}
	dir := t.TempDir()
	h.must(os.WriteFile(dir+"/1.tar", registry.Tar(t, registry.LegacyDockerArchive(t, "team/shop:1", image("1"))...), 0o600))
	h.must(os.WriteFile(dir+"/2.tar.gz", registry.Files(t, registry.DockerArchive(t, "team/shop:2", image("2"))...).Blob, 0o600))
	t.Cleanup(func() { _, _ = h.try("incus delete --force web") })
	h.long(`cd ` + dir + `; incus storage create local dir; incus profile device add default root disk path=/ pool=local
		incus image import - --alias shop <1.tar
		incus launch shop web
		incus exec web -- sh -c 'test $VERSION = 1'
		incus image import 2.tar.gz --alias shop --reuse
		incus image import 2.tar.gz --alias shop --reuse
		incus update web shop
		incus exec web -- sh -c 'test $VERSION = 2'
		test "$(incus image list -f csv -c d)" = 'team/shop:2 (OCI archive)'`)
}
