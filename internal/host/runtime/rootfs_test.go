package runtime

import (
	"errors"
	"os"
	"path"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestKernelMountsSuitTheInit(t *testing.T) {
	v2, hybrid := hierarchies{v2: "/x"}, hierarchies{v1: map[string]string{"pids": "/p"}, v2: "/x"}
	for _, c := range []struct {
		programs string
		host     hierarchies
		want     string
	}{
		{"", hybrid, "proc:rw sys:rw cgroup:rw:force"},
		{"systemd systemd-networkd", v2, "proc:rw sys:mixed cgroup:rw:force"},
		{"systemd systemd-networkd systemd-udevd", v2, "proc:rw sys:rw cgroup:rw:force"},
		{"systemd", hybrid, "proc:rw sys:rw"},
	} {
		tree := map[string]string{"sbin/sh": ""}
		for name := range strings.FieldsSeq(c.programs) {
			tree["usr/lib/systemd/"+name] = ""
		}
		root := files(t, tree)
		must(t, errors.Join(os.Symlink("usr/lib", root+"/lib"), os.Symlink("/lib/systemd/systemd", root+"/sbin/init")))
		var config config
		config.kernelMounts(Spec{Root: root}, c.host)
		var got []string
		for line := range strings.Lines(config.text.String()) {
			got = append(got, strings.Fields(rawValue(line, "mount.auto"))...)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("with %q: %q, want %s", c.programs, got, c.want)
		}
	}
}

func TestImageThatNeedsAnotherCgroupVersionIsRefused(t *testing.T) {
	v1, v2 := hierarchies{v1: map[string]string{"pids": "/p"}}, hierarchies{v2: "/x"}
	for _, c := range []struct {
		version string
		host    hierarchies
		refused bool
	}{{"v1", v1, false}, {"v1", v2, true}, {"v2", v1, true}, {"v2", v2, false}, {"", v2, false}} {
		s := Spec{Root: t.TempDir(), CgroupVersion: c.version, IDs: IDs{{Users: true, Groups: true, Outside: 1_000_000, Size: 65_536}}}
		_, err := s.config(t.TempDir(), c.host, nil)
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "requires a CGroup"+strings.ToUpper(c.version)) {
			t.Errorf("%q on %+v: %v", c.version, c.host, err)
		}
	}
}

func FuzzResolvedPathHasNoSymlinks(f *testing.F) {
	for _, seed := range [][3]string{{"/a/x", "dir/b", "../../../dir"}, {"/a", "/dir/b", "/a"}, {"/none/../a/b", "dir", "."}, {"/a/new", "/etc", "x"}} {
		f.Add(seed[0], seed[1], seed[2])
	}
	f.Fuzz(func(t *testing.T, file, a, b string) {
		root := files(t, map[string]string{"dir/file": ""})
		_, _ = os.Symlink(a, root+"/a"), os.Symlink(b, root+"/dir/b") // not every string is a valid target
		resolved, _, err := newFileView(root).resolve(file)
		if err != nil {
			return
		}
		if resolved != path.Clean("/"+resolved) {
			t.Fatalf("%q is not clean", resolved)
		}
		for p := resolved; p != "/"; p = path.Dir(p) {
			if _, err := os.Readlink(root + p); err == nil {
				t.Errorf("%q in %q is a link", p, resolved)
			}
		}
	})
}

func TestRootWithoutIDMappingIsNamedAsTheCause(t *testing.T) {
	r, s := newContainer(t)
	must(t, unix.Mount("ramfs", s.Root, "ramfs", 0, ""))
	defer unix.Unmount(s.Root, unix.MNT_DETACH)
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "does not support idmapped mounts") {
		t.Error(err)
	}
}
