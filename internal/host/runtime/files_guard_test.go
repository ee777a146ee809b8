package runtime

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/pkg/sftp"
)

// serveGuarded returns a client of an SFTP server with guards.
func serveGuarded(t *testing.T, guards pathGuards) *sftp.Client {
	ours, theirs := net.Pipe()
	layer := newSyncLayer(theirs, theirs)
	layer.guards = guards
	served := make(chan error)
	go func() { served <- serveSFTP(layer) }()
	c, err := sftp.NewClientPipe(ours, ours)
	must(t, err)
	t.Cleanup(func() { c.Close(); <-served })
	return c
}

func TestSFTPGuardsOfAStoppedContainerLeaveNoWayBeneathADisk(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/srv/disk", 0o755))
	must(t, os.MkdirAll(dir+"/srv/other", 0o755))
	must(t, os.WriteFile(dir+"/srv/disk/hidden", nil, 0o644))
	for link, target := range map[string]string{"/dangling": "srv/disk/new", "/other": "srv/other", "/srv/disk/out": "../other"} {
		must(t, os.Symlink(target, dir+link))
	}
	c := serveGuarded(t, newPathGuards([]string{dir + "/srv/disk", "not mounted", dir + "/later/other", "not mounted"}, true))
	result := func(_ any, err error) error { return err }
	must(t, result(c.Stat(dir+"/srv/disk")))
	must(t, result(c.ReadDir(dir+"/srv")))
	must(t, result(c.Create(dir+"/other/a")))
	for n, err := range []error{
		result(c.Create(dir + "/dangling")), result(c.Create(dir + "/other/../disk/new")), result(c.Create(dir + "/srv/disk/out/a")),
		result(c.Stat(dir + "/srv/disk/hidden")), result(c.Lstat(dir + "/srv/disk/missing")), result(c.ReadLink(dir + "/srv/disk/out")),
		result(c.Open(dir + "/srv/disk/hidden")), result(c.ReadDir(dir + "/srv/disk")), c.Remove(dir + "/srv/disk/hidden"),
		c.Link(dir+"/other/a", dir+"/srv/disk/new"), c.Link(dir+"/srv/disk/hidden", dir+"/new"),
		c.Rename(dir+"/srv", dir+"/moved"), c.Rename(dir+"/srv/other", dir+"/later"),
	} {
		if err == nil || !strings.Contains(err.Error(), "not mounted") {
			t.Errorf("request %d: %v", n, err)
		}
	}
	must(t, c.Symlink("srv", dir+"/later"))
	if _, err := c.Create(dir + "/later/other/b"); err == nil {
		t.Error("a new link has led beneath a disk")
	}
}

func TestSFTPGuardsRefuseOnlyChanges(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/disk/inner", 0o755))
	must(t, os.WriteFile(dir+"/disk/a", []byte("kept"), 0o644))
	must(t, os.Symlink("disk", dir+"/link"))
	c := serveGuarded(t, newPathGuards([]string{dir + "/link", "not mounted", dir + "/disk/inner", ""}, false))
	create := func(name string) error {
		_, err := c.Create(dir + name)
		return err
	}
	must(t, create("/disk2"))
	must(t, create("/disk/inner/a"))
	for n, err := range []error{
		create("/disk/a"), create("/link/new"), c.Remove(dir + "/disk/a"), c.Mkdir(dir + "/disk/new"), c.Truncate(dir+"/disk/a", 0),
		c.Rename(dir+"/disk/a", dir+"/b"), c.PosixRename(dir+"/disk2", dir+"/disk/a"), c.Symlink("a", dir+"/disk/new"),
	} {
		if err == nil || !strings.Contains(err.Error(), "not mounted") {
			t.Errorf("request %d: %v", n, err)
		}
	}
	must(t, c.Remove(dir+"/link"))
	file, err := c.Open(dir + "/disk/a")
	must(t, err)
	var content strings.Builder
	if _, err := file.WriteTo(&content); err != nil || content.String() != "kept" {
		t.Errorf("the file has %q: %v", &content, err)
	}
}

func FuzzGuardsRefuseOnlyRequestsWithTheirPath(f *testing.F) {
	f.Add(byte(sftpOpen), []byte("\x00\x00\x00\x01\x00\x00\x00\x07guarded\x00\x00\x00\x02"))
	f.Add(byte(sftpRename), []byte("\x00\x00\x00\x01\xff\xff\xff\xff../a"))
	f.Fuzz(func(t *testing.T, kind byte, fields []byte) {
		guards := newPathGuards([]string{"/guarded", "refused"}, false)
		if guards.check(kind, fields) != "" && !strings.Contains(string(fields), "guarded") {
			t.Errorf("request %d, %q is refused", kind, fields)
		}
	})
}
