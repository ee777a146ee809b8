package images

import (
	"archive/tar"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"incusd/api"
)

func TestImageIsUnpackedAsItWasPacked(t *testing.T) {
	m := newCluster(t).member("id1")
	into := t.TempDir()
	fingerprint := m.mustAdd("", gzipped(tarOf(t, tiny(
		entry{name: "rootfs/bin/ash", kind: tar.TypeLink, link: "rootfs/bin/sh"},
		entry{name: "rootfs/sbin", kind: tar.TypeSymlink, link: "/bin"},
		entry{name: "rootfs/run/pipe", kind: tar.TypeFifo}, // its folder is not in the tar
		entry{name: "rootfs/etc/motd", body: "hi", mode: 0o640, more: map[string]string{"SCHILY.xattr.user.a": "1\x00"}},
		entry{name: "rootfs/dev/", kind: tar.TypeDir}, entry{name: "rootfs/dev/null", body: "x"}, entry{name: "rootfs/disk", kind: tar.TypeBlock},
		entry{name: "other", body: "x"}, entry{name: "templates/deep/x", body: "x"},
	)...)))
	var said []string
	if err := m.Unpack(t.Context(), fingerprint, into, 0, func(text string) { said = append(said, text) }); err != nil {
		t.Fatal(err)
	}
	found, err := m.unpack(fingerprint)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{
		"metadata.yaml": goodMetadata, "templates/hostname.tpl": "{{ container.name }}", "rootfs/bin/sh": "shell", "rootfs/bin/ash": "shell",
		"rootfs/sbin": "-> /bin", "rootfs/run/pipe": "p---------", "rootfs/etc/motd": "hi",
	}
	if !maps.Equal(found, want) {
		t.Errorf("it has %q", found)
	}
	for name, mode := range map[string]os.FileMode{"bin/sh": 0o755 | os.ModeSetuid, "etc/motd": 0o640, "bin": 0o755 | os.ModeDir} {
		info, err := os.Stat(filepath.Join(into, rootfs, name))
		if err != nil || info.Mode() != mode {
			t.Fatalf("%s has mode %v, %v", name, info.Mode(), err)
		}
		if !info.ModTime().Equal(time.Unix(1_700_000_000, 0)) {
			t.Errorf("%s is from %v", name, info.ModTime())
		}
	}
	value := make([]byte, 10)
	n, err := unix.Getxattr(filepath.Join(into, rootfs, "etc/motd"), "user.a", value)
	if !errors.Is(err, unix.ENOTSUP) && string(value[:max(n, 0)]) != "1\x00" {
		t.Errorf("its attribute is %q, %v", value, err)
	}
	if len(said) == 0 || !strings.HasPrefix(said[len(said)-1], "Unpacking image: 100% (") {
		t.Errorf("it says %q", said)
	}
}

func TestSplitImageIsUnpacked(t *testing.T) {
	m := newCluster(t).member("id1")
	metadata, root := tarOf(t, tiny(entry{name: "rootfs/evil", body: "x"})...), gzipped(tarOf(t, entry{name: "./", kind: tar.TypeDir}, entry{name: "./etc/motd", body: "hi"}, entry{name: "copy", kind: tar.TypeLink, link: "./etc/motd"}))
	kind, body := form(t, metadata, root)
	fingerprint := m.mustAdd(kind, body)
	if fingerprint != printOf(metadata, root) {
		t.Errorf("its fingerprint is not that of both files")
	}
	found, err := m.unpack(fingerprint)
	if err != nil || found["rootfs/etc/motd"] != "hi" || found["rootfs/copy"] != "hi" || found["metadata.yaml"] == "" || len(found) != 4 {
		t.Errorf("it has %q, %v", found, err)
	}
}

// Each of these tars wants to write outside its folder, or to change what the server reads.
func TestHostileImagesStayInTheirFolder(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("safe"), 0o600); err != nil {
		t.Fatal(err)
	}
	folder := filepath.Dir(secret)
	for name, entries := range map[string][]entry{
		"a path with dots":             {{name: "rootfs/../../../secret", body: "x"}},
		"a link to a folder outside":   {{name: "rootfs/out", kind: tar.TypeSymlink, link: folder}, {name: "rootfs/out/secret", body: "x"}},
		"a relative link out":          {{name: "rootfs/up", kind: tar.TypeSymlink, link: "../.."}, {name: "rootfs/up/x", body: "x"}},
		"a folder in place of a link":  {{name: "rootfs/out", kind: tar.TypeSymlink, link: folder}, {name: "rootfs/out", kind: tar.TypeDir, mode: 0o777}},
		"a hard link to a file":        {{name: "rootfs/s", kind: tar.TypeLink, link: secret}},
		"a hard link with dots":        {{name: "rootfs/s", kind: tar.TypeLink, link: "rootfs/../../secret"}},
		"a hard link through a link":   {{name: "rootfs/out", kind: tar.TypeSymlink, link: folder}, {name: "rootfs/s", kind: tar.TypeLink, link: "rootfs/out/secret"}},
		"a hard link to the metadata":  {{name: "rootfs/m", kind: tar.TypeLink, link: "metadata.yaml"}},
		"a root that is a link":        {{name: "rootfs", kind: tar.TypeSymlink, link: folder}},
		"a hard link to a link's file": {{name: "rootfs/out", kind: tar.TypeSymlink, link: secret}, {name: "rootfs/s", kind: tar.TypeLink, link: "rootfs/out/"}, {name: "rootfs/s/x", body: "x"}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newCluster(t).member("id1")
			if found, err := m.unpack(m.mustAdd("", tarOf(t, tiny(entries...)...))); err == nil {
				t.Errorf("it was unpacked: %q", found)
			}
			if data, err := os.ReadFile(secret); err != nil || string(data) != "safe" {
				t.Errorf("the file outside has %q, %v", data, err)
			}
			if info, err := os.Stat(folder); err != nil || info.Mode().Perm() != 0o755 {
				t.Errorf("the folder outside has mode %v, %v", info.Mode(), err)
			}
		})
	}
	// A file in place of a link replaces the link, and not the file that it leads to.
	m := newCluster(t).member("id1")
	found, err := m.unpack(m.mustAdd("", tarOf(t, tiny(entry{name: "rootfs/f", kind: tar.TypeSymlink, link: secret}, entry{name: "rootfs/f", body: "x"},
		entry{name: "templates", kind: tar.TypeSymlink, link: folder}, entry{name: "templates/secret", body: "x"})...)))
	if data, _ := os.ReadFile(secret); err != nil || found["rootfs/f"] != "x" || found["templates/secret"] != "x" || string(data) != "safe" {
		t.Errorf("it has %q, %v, and the file outside %q", found, err, data)
	}
}

func TestFormatsAreToldByTheirContent(t *testing.T) {
	plain := tarOf(t, tiny()...)
	packed := map[string][]byte{".tar": plain, ".tar.gz": gzipped(plain)}
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	packed[".tar.zst"] = encoder.EncodeAll(plain, nil)
	for extension, program := range map[string][]string{".tar.xz": {"xz", "-c"}, ".tar.lzma": {"xz", "-c", "--format=lzma"}, ".tar.bz2": {"bzip2", "-c"}, ".tar.lz4": {"lz4", "-c"}} {
		t.Run("compress"+extension, func(t *testing.T) {
			if _, err := exec.LookPath(program[0]); err != nil {
				t.Skip(err)
			}
			cmd := exec.Command(program[0], program[1:]...)
			cmd.Stdin = strings.NewReader(string(plain))
			if packed[extension], err = cmd.Output(); err != nil {
				t.Fatal(err)
			}
		})
	}
	for extension, data := range packed {
		m := newCluster(t).member("id1")
		fingerprint := m.mustAdd("", data)
		if found, err := m.unpack(fingerprint); err != nil || found["rootfs/bin/sh"] != "shell" {
			t.Errorf("%s has %q, %v", extension, found, err)
		}
		e, err := m.Open(fingerprint)
		if err != nil {
			t.Fatal(err)
		}
		if got := e.Parts[0].Filename; got != fingerprint+extension {
			t.Errorf("%s is called %s", extension, got)
		}
		e.Close()
		if len(data) > 600 && extension != ".tar" {
			if _, err := m.add("", data[:len(data)/2]); !errors.Is(err, api.BadRequest) {
				t.Errorf("half of %s is refused: %v", extension, err)
			}
		}
	}
}

func TestMissingProgramIsNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	m := newCluster(t).member("id1")
	if _, err := m.add("", append([]byte("\xfd7zXZ\x00"), make([]byte, 300)...)); !errors.Is(err, api.DriverUnavailable) || !strings.Contains(err.Error(), `"xz"`) {
		t.Errorf("without xz: %v", err)
	}
	kind, body := form(t, tarOf(t, tiny()...), append([]byte("hsqs"), make([]byte, 300)...))
	if _, err := m.unpack(m.mustAdd(kind, body)); !errors.Is(err, api.DriverUnavailable) || !strings.Contains(err.Error(), `"unsquashfs"`) {
		t.Errorf("without unsquashfs: %v", err)
	}
}

// The program has the same code at its end for a device that it could not make and for a file that it could not write.
func TestSquashfsIsWholeOrRefused(t *testing.T) {
	m := newCluster(t).member("id1")
	kind, body := form(t, tarOf(t, tiny()...), append([]byte("hsqs"), make([]byte, 300)...))
	fingerprint := m.mustAdd(kind, body)
	bin := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	for _, tt := range []struct {
		said, code string
		want       api.Reason
	}{
		{"", "0", ""},
		{"create_inode: failed to create character device x/null, because Operation not permitted", "2", ""},
		{"write_file: failed to write file x/sh, because Input/output error", "2", api.BadRequest},
		{"FATAL ERROR: Can't find a valid SQUASHFS superblock", "1", api.BadRequest},
		{"write_file: failed to write file x/sh, because No space left on device", "2", api.DiskFull},
	} {
		script := "#!/bin/sh\necho \"" + tt.said + "\" >&2\nexit " + tt.code + "\n"
		if err := os.WriteFile(filepath.Join(bin, "unsquashfs"), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := m.unpack(fingerprint); tt.want == "" && err != nil || tt.want != "" && !errors.Is(err, tt.want) {
			t.Errorf("%q: %v, want %q", tt.said, err, tt.want)
		}
	}
}

func TestSquashfsIsUnpacked(t *testing.T) {
	for _, program := range []string{"mksquashfs", "unsquashfs"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	root, file := t.TempDir(), filepath.Join(t.TempDir(), "root.squashfs")
	if err := os.WriteFile(filepath.Join(root, "motd"), []byte("hi"), 0o600); err != nil {
		t.Fatal(err)
	}
	if os.Geteuid() == 0 {
		if err := unix.Mknod(filepath.Join(root, "null"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command("mksquashfs", root, file, "-quiet", "-no-progress").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m := newCluster(t).member("id1")
	kind, body := form(t, tarOf(t, tiny()...), data)
	found, err := m.unpack(m.mustAdd(kind, body))
	if err != nil || found["rootfs/motd"] != "hi" || slices.Contains(slices.Collect(maps.Keys(found)), "rootfs/null") {
		t.Errorf("it has %q, %v", found, err)
	}
}

func TestWholeImageMayBeASquashfs(t *testing.T) {
	for _, program := range []string{"mksquashfs", "unsquashfs"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	squashed := func(change string) []byte {
		top, file := t.TempDir(), filepath.Join(t.TempDir(), "image.squashfs")
		script := `mkdir -p rootfs/etc templates; echo hi > rootfs/etc/motd; echo "$META" > metadata.yaml; echo t > templates/a.tpl; ln -s /etc/passwd templates/b.tpl; ` +
			change + `; mksquashfs . "$FILE" -quiet -no-progress`
		cmd := exec.Command("sh", "-c", script)
		cmd.Dir, cmd.Env = top, append(os.Environ(), "META="+goodMetadata, "FILE="+file)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	m := newCluster(t).member("id1")
	found, err := m.unpack(m.mustAdd("", squashed("true")))
	if names := slices.Sorted(maps.Keys(found)); err != nil || !slices.Equal(names, []string{"metadata.yaml", "rootfs/etc/motd", "templates/a.tpl"}) {
		t.Errorf("it has %q, %v", names, err)
	}
	if _, err := m.add("", squashed("ln -sf /etc/passwd metadata.yaml")); !errors.Is(err, api.BadRequest) {
		t.Errorf("metadata that are a link: %v", err)
	}
	if _, err := m.unpack(m.mustAdd("", squashed("rm -r rootfs; ln -s / rootfs"))); !errors.Is(err, api.BadRequest) {
		t.Errorf("a root file system that is a link: %v", err)
	}
}

func TestMetadataOfASquashfsDoNotFillTheDisk(t *testing.T) {
	bin := t.TempDir()
	script := "#!/bin/sh\ncase \"$*\" in *-cat*) exec yes; esac\n" // there is no end of metadata.yaml
	if err := os.WriteFile(filepath.Join(bin, "unsquashfs"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	m := newCluster(t).member("id1")
	if _, err := m.add("", append([]byte("hsqs"), make([]byte, 300)...)); !errors.Is(err, api.TooLarge) {
		t.Errorf("endless metadata: %v", err)
	}
}
