package storage

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
)

func TestConformanceFilesOfAnInstanceAreSentAsTheyWereWhenItBecameFree(t *testing.T) {
	withRoots(t, func(t *testing.T, m *Manager, p Pool) {
		one, two := instance("1"), instance("2")
		var sent bytes.Buffer
		refused(t, m.SendRoot(t.Context(), p, one, &sent, func() {}), api.NotFound, "aren't in the storage pool")
		must(t, m.CreateRoot(t.Context(), p, one, (&tiny{}).unpack))
		rootfs := filepath.Join(files(t, m, p, one), "rootfs")
		write(t, filepath.Join(rootfs, "mine"))
		before := remains(t, m, p)
		sent.Reset()
		free := false
		must(t, m.SendRoot(t.Context(), p, one, &sent, func() {
			free = true
			write(t, filepath.Join(rootfs, "later"))
			if images, err := m.Images(t.Context(), p); err != nil || strings.Join(images, " ") != fingerprint {
				t.Errorf("while it is sent, the pool has the images %v, %v", images, err)
			}
		}))
		if free != m.Instant(p) {
			t.Errorf("it becomes free: %v", free)
		}
		if after := remains(t, m, p); len(after) != len(before) {
			t.Errorf("there were %v, and are %v", before, after)
		}
		whole := bytes.Clone(sent.Bytes())
		must(t, m.ReceiveRoot(t.Context(), p, two, &sent))
		if got := names(t, filepath.Join(files(t, m, p, two), "rootfs")); got != "bin mine" {
			t.Errorf("the copy has %s", got)
		}
		requireOwner(t, filepath.Join(files(t, m, p, two), "rootfs", "bin", "su"), 7, 8, 0o4755)

		if err := m.ReceiveRoot(t.Context(), p, instance("3"), bytes.NewReader(whole[:len(whole)-1])); err == nil {
			t.Error("a stream that was cut off is taken")
		}
		_, err := m.MountRoot(t.Context(), p, instance("3"))
		refused(t, err, api.NotFound, "aren't in the storage pool")
	})
}

func TestFilesThatAreDeletedMeanwhileAreNotTakenForTheWhole(t *testing.T) {
	withRoots(t, func(t *testing.T, m *Manager, p Pool) {
		if p.Driver != "dir" {
			return
		}
		must(t, m.CreateRoot(t.Context(), p, instance("1"), (&tiny{}).unpack))
		at := files(t, m, p, instance("1"))
		once := deleting(func() { must(t, os.Rename(at, at+unfinished)) })
		if err := m.SendRoot(t.Context(), p, instance("1"), &once, nil); err == nil {
			t.Error("they are sent as if nothing was missing")
		}
	})
}

// deleting is a receiver that does something before it takes the first bytes.
type deleting func()

func (d *deleting) Write(p []byte) (int, error) {
	if *d != nil {
		(*d)()
		*d = nil
	}
	return len(p), nil
}
