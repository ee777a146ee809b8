package runtime

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/pkg/sftp"
)

func TestSFTPGuardsRefuseOnlyChanges(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/disk/inner", 0o755))
	must(t, os.WriteFile(dir+"/disk/a", []byte("kept"), 0o644))
	must(t, os.Symlink("disk", dir+"/link"))
	ours, theirs := net.Pipe()
	layer := newSyncLayer(theirs, theirs)
	layer.guards = newPathGuards([]string{dir + "/link", "not mounted", dir + "/disk/inner", ""})
	served := make(chan error)
	go func() { served <- serveSFTP(layer) }()
	c, err := sftp.NewClientPipe(ours, ours)
	must(t, err)
	defer func() { c.Close(); <-served }()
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
		guards := pathGuards{"/guarded": "refused"}
		if guards.check(kind, fields, true) != "" && !strings.Contains(string(fields), "guarded") {
			t.Errorf("request %d, %q is refused", kind, fields)
		}
	})
}
