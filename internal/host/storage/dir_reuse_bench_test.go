package storage

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
)

var restoreTar = flag.String("restore-tar", "", "the root file system for BenchmarkDirRestore, as a tar file")

// BenchmarkDirRestore compares the restore that reuses files with the plain clone, on ext4 with a journal. Both variants
// alternate, so that the host's load affects them alike. It needs root, -restore-tar and -benchtime 1x.
func BenchmarkDirRestore(b *testing.B) {
	if *restoreTar == "" {
		b.Skip("needs -restore-tar")
	}
	for _, cache := range []string{"warm", "cold"} {
		for _, percent := range []int{0, 10, 100} {
			b.Run(fmt.Sprintf("%s/%d%%-changed", cache, percent), func(b *testing.B) {
				r, samples := newRestoreBench(b), map[string][]float64{}
				for range 7 {
					for _, variant := range []string{"reuse", "plain"} {
						r.change(percent)
						if cache == "cold" {
							r.run("umount", r.mountpoint)
							r.run("mount", r.device, r.mountpoint)
						}
						for unit, value := range r.restore(variant == "reuse") {
							samples[unit+"/"+variant] = append(samples[unit+"/"+variant], value)
						}
					}
				}
				for unit, all := range samples {
					slices.Sort(all)
					b.ReportMetric(all[len(all)/2], unit)
					b.Logf("%s: %.0f", unit, all)
				}
			})
		}
	}
}

// A restoreBench has a dir pool on its own loop device, with a root volume and a snapshot of it.
type restoreBench struct {
	*testing.B
	device, mountpoint string
	manager            *Manager
	pool               Pool
	root, snapshot     Volume
}

func newRestoreBench(b *testing.B) *restoreBench {
	r := &restoreBench{B: b, mountpoint: b.TempDir(), root: ContainerVolume("1")}
	image := filepath.Join(b.TempDir(), "disk")
	r.run("fallocate", "--length", "4GiB", image)
	r.device = r.run("losetup", "--find", "--show", "--direct-io=on", image)
	b.Cleanup(func() { r.run("losetup", "--detach", r.device) })
	r.run("mkfs.ext4", "-q", "-O", "has_journal", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", r.device)
	r.run("mount", r.device, r.mountpoint)
	b.Cleanup(func() { r.run("umount", r.mountpoint) })

	r.manager = New(Config{Dir: b.TempDir(), Log: slog.New(slog.DiscardHandler)})
	r.pool = Pool{ID: "1", Name: "pool", Driver: "dir", Config: map[string]string{"source": r.mountpoint}}
	_, err := r.manager.CreatePool(b.Context(), r.pool)
	r.must(err)
	r.must(r.manager.CreateVolume(b.Context(), r.pool, r.root, func(_ context.Context, dir string) error {
		rootfs := filepath.Join(dir, "rootfs")
		r.must(os.MkdirAll(rootfs, 0o755))
		r.run("tar", "--extract", "--file", *restoreTar, "--directory", rootfs)
		return nil
	}))
	r.snapshot = r.root.Snapshot("one")
	r.must(r.manager.CloneVolume(b.Context(), r.pool, r.root, r.snapshot))
	return r
}

func (r *restoreBench) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *restoreBench) run(name string, args ...string) string {
	r.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		r.Fatalf("%s: %v: %s", name, err, out)
	}
	return strings.TrimSpace(string(out))
}

// change gives a share of the root volume's files a new modification time, which prevents their reuse.
func (r *restoreBench) change(percent int) {
	files := 0
	r.must(filepath.WalkDir(r.root.pathIn(r.mountpoint), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		files++
		if files*percent%100 >= percent {
			return nil
		}
		return os.Chtimes(path, time.Time{}, time.Now())
	}))
	r.sync()
}

func (r *restoreBench) sync() { r.must(durable.WriteFS(r.mountpoint, func() error { return nil })) }

// restore replaces the root volume. Only "clone-ms" omits the deletion of the old one, and the sync that follows it.
func (r *restoreBench) restore(reuse bool) map[string]float64 {
	old := r.root
	r.root = ContainerVolume(old.ID + "1")
	next := r.root
	if reuse {
		next.Supersedes = old.ID
	}
	cpu, written, begun := r.cpuTime(), r.bytesWritten(), time.Now()
	r.must(r.manager.CloneVolume(r.Context(), r.pool, r.snapshot, next))
	cloned := time.Since(begun)
	r.must(r.manager.DeleteVolume(r.Context(), r.pool, old))
	r.sync()
	return map[string]float64{
		"clone-ms": cloned.Seconds() * 1000, "total-ms": time.Since(begun).Seconds() * 1000,
		"cpu-ms": (r.cpuTime() - cpu).Seconds() * 1000, "written-MiB": (r.bytesWritten() - written) / (1 << 20),
	}
}

// cpuTime includes child processes, but not the kernel's threads.
func (r *restoreBench) cpuTime() (total time.Duration) {
	for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
		var usage unix.Rusage
		r.must(unix.Getrusage(who, &usage))
		total += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return total
}

func (r *restoreBench) bytesWritten() float64 {
	stat, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(r.device), "stat"))
	r.must(err)
	sectors, err := strconv.ParseFloat(strings.Fields(string(stat))[6], 64)
	r.must(err)
	return sectors * 512
}
