package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// stallWrite starts one write of size bytes at the start of a file, and returns when that has stalled halfway in a page fault.
// finish lets it complete.
func stallWrite(t *testing.T, path string, size int) (finish func()) {
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC, 0, 0)
	if errno != 0 {
		t.Skipf("no userfaultfd: %v", errno)
	}
	faults := os.NewFile(fd, "userfaultfd")
	data, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	must(t, err)
	const handshake, register, version, missingPages = 0xc018aa3f, 0xc020aa00, 0xaa, 1 // linux/userfaultfd.h
	half := uint64(uintptr(unsafe.Pointer(&data[size/2])))
	must(t, ioctl(faults, handshake, unsafe.Pointer(&[3]uint64{version})))
	must(t, ioctl(faults, register, unsafe.Pointer(&[4]uint64{half, uint64(size / 2), missingPages})))
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	written := make(chan error)
	go func() {
		_, err := unix.Pwrite(int(file.Fd()), data, 0)
		written <- errors.Join(err, file.Close(), unix.Munmap(data))
	}()
	finish = sync.OnceFunc(func() {
		faults.Close() // the missing pages become zeros
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(finish)
	_, err = faults.Read(make([]byte, 32))
	must(t, err)
	return finish
}

// A write sets the change time when it begins, so the next round sees the same one.
func TestWriteInProgressDuringARoundArrivesInTheNext(t *testing.T) {
	const size = 8 << 20
	withPools(t, []string{"btrfs", "dir"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, b := t.Context(), createPool(t, m, Pool{ID: "other", Name: "other", Driver: "dir"})
		before := map[string][]byte{"append": nil, "overwrite": bytes.Repeat([]byte{1}, size)}
		finish := map[string]func(){}
		for name, content := range before {
			must(t, m.CreateVolume(ctx, a, ContainerVolume(name), nil))
			path := filepath.Join(mountPath(t, m, a, ContainerVolume(name)), "rootfs", "file")
			must(t, os.WriteFile(path, content, 0o600))
			finish[name] = stallWrite(t, path, size)
		}
		time.Sleep(1100 * time.Millisecond) // a round distrusts more recent change times anyway
		for name := range before {
			v := ContainerVolume(name)
			out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: name}}}
			in := Incoming{Checkpoint: true, Disposable: true, Targets: []Target{{Pool: b, Volume: v, Chain: name}}}
			timer := time.AfterFunc(300*time.Millisecond, finish[name]) // the round may wait for the write
			_, err := transfer(ctx, m, out, in)
			timer.Stop()
			finish[name]()
			must(t, err)
			out.Checkpoint, in.Checkpoint = false, false
			_, err = transfer(ctx, m, out, in)
			must(t, err)
			if got, want := describe(t, m, b, v), describe(t, m, a, v); got != want {
				t.Errorf("%s: the copy has\n%swant\n%s", name, got, want)
			}
		}
	})
}
