package archive

import (
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestSeedFillsOnlyAnEmptyVolumeAndResumes(t *testing.T) {
	const image = "mkdir -p rootfs/srv/data/sub volume; cd rootfs; ln -s /srv/data data; cd srv/data; chmod 750 .; " +
		"echo a >a; ln a sub/b; ln -s a c; cd ../../../volume; chmod 711 .; "
	const seeded = "drwxr-x--- a c sub sub/b"
	for before, want := range map[string]string{
		"true":             seeded,
		"mkdir lost+found": seeded,
		"mkdir .incus-seed.partial; touch .incus-seed.partial/half": seeded,
		"cp -a ../rootfs/srv/data .incus-seed; mv .incus-seed/a .":  seeded,
		"touch own":         "drwx--x--x own",
		"rm ../rootfs/data": "drwxr-xr-x",
	} {
		dir := t.TempDir()
		cmd := exec.Command("sh", "-ec", image+before)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if err := Seed(t.Context(), dir+"/rootfs", "/data", dir+"/volume", true); err != nil {
			t.Fatalf("%s: %v", before, err)
		}
		info, _ := os.Stat(dir + "/volume")
		got := []string{info.Mode().String()}
		_ = fs.WalkDir(os.DirFS(dir+"/volume"), ".", func(name string, _ fs.DirEntry, _ error) error {
			if name != "." {
				got = append(got, name)
			}
			return nil
		})
		if strings.Join(got, " ") != want {
			t.Errorf("%s: the volume has %q, want %q", before, got, want)
		}
		if text, _ := os.ReadFile(dir + "/volume/sub/b"); want == seeded && string(text) != "a\n" {
			t.Errorf("%s: the hard link has %q", before, text)
		}
	}
}
