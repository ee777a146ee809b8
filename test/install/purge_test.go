package install

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

//test:long
func TestPurgeKeepsPoolsThatHaveData(t *testing.T) {
	servers.NeedContainers(t)
	for driver, create := range map[string]string{"dir": "dir", "btrfs": "btrfs size=256MiB"} {
		t.Run(driver, func(t *testing.T) {
			if driver == "btrfs" {
				servers.Need(t, "mkfs.btrfs")
			}
			s := servers.New(t, binaries.Dir, 1)[0]
			t.Cleanup(func() { servers.UnmountPools(s.Dir) })
			sh := func(script string) string {
				t.Helper()
				return servers.Must(t, s.Dir, append(s.Env(), "PATH="+s.Bin+":"+os.Getenv("PATH")), "sh", "-ec", script)
			}
			s.Start()
			sh(`for pool in root volumes empty; do incus storage create $pool ` + create + `; done
				incus image import ` + servers.TinyImage(t) + ` --alias tiny
				incus create tiny gone -s empty; incus delete gone
				incus storage volume create volumes data; incus create tiny web -s root
				incus storage volume attach volumes data web /data; incus start web
				incus exec web -- sh -c 'echo root >/marker; echo volume >/data/marker'
				incus snapshot create web before; incus stop --force web
				incus query --wait -X POST -d '{"name": "stored"}' /1.0/instances/web/backups`)

			said := purgeDirectory(s)
			if left := sh("ls | grep -vx -e disks -e storage-pools | xargs; ls disks storage-pools 2>&1 | grep empty || true"); left != "backups images" {
				t.Errorf("beside the pools with data, the purge has left %q, and says:\n%s", left, said)
			}
			command := regexp.MustCompile(`incus admin recover .*`).FindString(said)
			if want := "incus admin recover --pool root," + driver + " --pool volumes," + driver; command != want ||
				!strings.Contains(said, "rm -rf "+s.Dir) {
				t.Fatalf("the purge should name %q and rm, but says:\n%s", want, said)
			}

			sh("rm -r images")
			s.Start()
			sh(command + " --yes; incus start web")
			got := sh(`incus exec web -- cat /marker /data/marker; incus snapshot list web -c n -f csv
				incus query /1.0/instances/web/backups | grep -o stored; incus delete --force web; incus storage volume delete -q volumes data`)
			if got != "root\nvolume\nbefore\nstored" {
				t.Errorf("after the recovery, web has %q", got)
			}

			said = purgeDirectory(s)
			if _, err := os.Stat(s.Dir); !os.IsNotExist(err) {
				t.Errorf("without data, the purge has left %s, and says:\n%s", sh("find . -maxdepth 4"), said)
			}
		})
	}
}

//test:long
func TestPurgeKeepsTheImagesOfAServerWithoutPools(t *testing.T) {
	servers.NeedContainers(t)
	s := servers.New(t, binaries.Dir, 1)[0]
	s.Start()
	s.Incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	fingerprint := strings.TrimSpace(s.Incus("image", "list", "tiny", "-c", "F", "-f", "csv"))

	if said := purgeDirectory(s); !strings.Contains(said, "incus image import") {
		t.Errorf("the purge says:\n%s", said)
	}
	s.Start()
	s.Incus("image", "import", filepath.Join(s.Dir, "images", fingerprint, "image"))
}

// purgeDirectory stops a server, and runs the package's script postrm on its state directory. It returns the script's output.
func purgeDirectory(s *servers.Server) string {
	s.T.Helper()
	s.Incus("admin", "shutdown")
	s.Stop(syscall.SIGTERM)
	script, err := os.ReadFile("../../packaging/debian/postrm")
	if err != nil {
		s.T.Fatal(err)
	}
	redirected := strings.NewReplacer("/var/lib/incus", s.Dir, "deb-systemd-helper", "true").Replace(string(script))
	return servers.Must(s.T, "", nil, "sh", "-c", redirected, "postrm", "purge")
}
