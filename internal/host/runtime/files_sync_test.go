package runtime

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/pkg/sftp"
	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
)

// failingFileSystem mounts an ext4 whose disk fails after about 8 MiB of data.
func failingFileSystem(t *testing.T) string {
	disk, at := t.TempDir(), t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=10m"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	image := filepath.Join(disk, "image")
	must(t, exec.Command("mkfs.ext4", "-q", "-b", "4096", "-N", "64", "-O", "^has_journal", image, "100M").Run())
	must(t, exec.Command("fallocate", "--length", "1M", image).Run())
	must(t, exec.Command("mount", "-o", "loop", image, at).Run())
	t.Cleanup(func() { _ = unix.Unmount(at, unix.MNT_DETACH) })
	return at
}

func TestSFTPSyncReportsFailedWriteback(t *testing.T) {
	for _, synced := range []string{"file", "directory"} {
		t.Run(synced, func(t *testing.T) {
			dir := failingFileSystem(t)
			ours, theirs := net.Pipe()
			served := make(chan error)
			go func() { served <- serveSFTP(newSyncLayer(theirs, theirs)) }()
			c, err := sftp.NewClientPipe(ours, ours)
			must(t, err)
			defer func() { c.Close(); <-served }()
			push := func(name string, size int) error {
				file, err := c.Create(filepath.Join(dir, name))
				must(t, err)
				_, err = file.Write(make([]byte, size))
				must(t, err)
				_ = durable.SyncFS(dir) // another program sees the error first
				if synced == "directory" {
					must(t, file.Close())
					file, err = c.Open("/")
					must(t, err)
				}
				return errors.Join(file.Sync(), file.Close())
			}
			must(t, push("small", 1<<20))
			if err := push("large", 16<<20); err == nil {
				t.Error("16 MiB were stored on a disk of 10")
			}
		})
	}
}

func FuzzSyncLayerPassesRequestsOn(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x0e\x03\x00\x00\x00\x01\x00\x00\x00\x01a\x00\x00\x00\x02"))
	f.Add([]byte("\x00\x00\x00\x1f\xc8\x00\x00\x00\x01\x00\x00\x00\x11fsync@openssh.com\xff\xff\xff\xff1"))
	f.Add([]byte("\x00\x00\x00\x01\x04\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, requests []byte) {
		got, err := io.ReadAll(newSyncLayer(bytes.NewReader(requests), os.Stdout))
		if !bytes.HasPrefix(requests, got) || err == nil && len(requests)-len(got) > 4 {
			t.Errorf("%x has become %x, %v", requests, got, err)
		}
	})
}
