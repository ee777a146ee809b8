package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/api"
)

func packed(t *testing.T, directory string) []byte {
	t.Helper()
	var out bytes.Buffer
	must(t, Pack(t.Context(), directory, []string{"templates", "rootfs"}, &out))
	return out.Bytes()
}

func unpacked(t *testing.T, data []byte) string {
	t.Helper()
	into := t.TempDir()
	tree, err := OpenTree(into)
	must(t, err)
	defer tree.Close()
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		head, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err, tree.Add(filepath.Clean(head.Name), head.Linkname, head, r))
	}
	must(t, tree.Finish())
	return into
}

//test:norace
func TestTarHasTheFilesAsTheyWere(t *testing.T) {
	from := filled(t)
	before, after := describe(t, from), describe(t, unpacked(t, packed(t, from)))
	for _, all := range []map[string]string{before, after} {
		for name, text := range all {
			all[name] = strings.Replace(text, ` "SCHILY.xattr.user.a=b":"1\x00"`, "", 1) // a tar cannot hold such names
		}
	}
	if diff := cmp.Diff(before, after); diff != "" {
		t.Errorf("-before +after:\n%s", diff)
	}
}

func TestEqualDirectoriesGiveEqualTars(t *testing.T) {
	one, other := t.TempDir(), t.TempDir()
	names := strings.Fields("c a b e d")
	must(t, os.Mkdir(one+"/rootfs", 0o755), os.Mkdir(other+"/rootfs", 0o755))
	for i := range names {
		must(t, os.WriteFile(filepath.Join(one, "rootfs", names[i]), nil, 0o644), os.WriteFile(filepath.Join(other, "rootfs", names[len(names)-1-i]), nil, 0o644))
	}
	for _, dir := range []string{one, other} {
		for _, name := range append(names, "") {
			must(t, os.Chtimes(filepath.Join(dir, "rootfs", name), time.Time{}, time.Unix(1_700_000_000, 0)))
		}
	}
	if !bytes.Equal(packed(t, one), packed(t, other)) {
		t.Error("they differ")
	}
}

func TestSparseFilesAreExchangedWithGNUTar(t *testing.T) {
	from := t.TempDir()
	must(t, os.Mkdir(from+"/rootfs", 0o755))
	const size = 1<<20 + 3
	files := map[string][]int64{"hole": {}, "head": {0}, "tail": {size - 1}, strings.Repeat("long ü", 30): {5000, 500_000}}
	for name, offsets := range files {
		file, err := os.Create(from + "/rootfs/" + name)
		must(t, err, file.Truncate(size))
		for _, at := range offsets {
			_, err := file.WriteAt([]byte("x"), at)
			must(t, err)
		}
		must(t, file.Close())
	}
	check := func(how, dir string) {
		t.Helper()
		for name := range files {
			var info unix.Stat_t
			want, err := os.ReadFile(from + "/rootfs/" + name)
			got, err2 := os.ReadFile(dir + "/rootfs/" + name)
			must(t, err, err2, unix.Stat(dir+"/rootfs/"+name, &info))
			if !bytes.Equal(got, want) || info.Blocks*512 > size/2 {
				t.Errorf("%s: %s has %d blocks; equal content: %v", how, name, info.Blocks, bytes.Equal(got, want))
			}
		}
	}
	for _, format := range []string{"-Hgnu", "-Hpax", "-Hpax --sparse-version=0.0", "-Hpax --sparse-version=0.1"} {
		data, err := exec.Command("tar", append(strings.Fields(format), "-cSf-", "-C", from, "rootfs")...).Output()
		must(t, err)
		check(format, unpacked(t, data))
	}
	extract := exec.Command("tar", "-xf-")
	extract.Dir, extract.Stdin = t.TempDir(), bytes.NewReader(packed(t, from))
	must(t, extract.Run())
	check("extracted by tar", extract.Dir)
	check("round trip", unpacked(t, packed(t, from)))
}

func TestHugeSparseFileIsRefused(t *testing.T) {
	tree, err := OpenTree(t.TempDir())
	must(t, err)
	defer tree.Close()
	if err := tree.Add("a", "", &tar.Header{Typeflag: tar.TypeGNUSparse, Size: 1 << 62}, strings.NewReader("")); !errors.Is(err, api.TooLarge) {
		t.Errorf("got %v", err)
	}
}
