package storage

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// A watchedConn calls onWrite before each write other than a heartbeat.
type watchedConn struct {
	net.Conn
	onWrite func(n int)
}

func (c watchedConn) Write(p []byte) (int, error) {
	if p[0] != 'h' {
		c.onWrite(len(p))
	}
	return c.Conn.Write(p)
}

func watchedTransfer(ctx context.Context, m *Manager, out Outgoing, in Incoming, onWrite func(n int)) (Round, error) {
	a, b := net.Pipe()
	received := make(chan error)
	go func() { _, err := m.Receive(ctx, b, in); received <- err }()
	round, err := m.Send(ctx, watchedConn{a, onWrite}, out)
	return round, errors.Join(err, <-received)
}

// The receiver only answers, so a sender that writes nothing waits for nothing.
func TestConformanceFreezeDoesNotWaitForTheReceiver(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, other := t.Context(), otherDirPool(t, m)
		out, in := groupRound(t, m, p, other)
		rootfs := filepath.Join(mountPath(t, m, p, ContainerVolume("b")), "rootfs")
		var frozen atomic.Bool
		var want string
		out.Freeze = func(context.Context) (func(), error) {
			err := errors.Join(writeRandom(filepath.Join(rootfs, "late"), 2), os.WriteFile(filepath.Join(rootfs, "version"), []byte(want), 0o644))
			frozen.Store(true)
			return func() {
				frozen.Store(false)
				err := errors.Join(os.Remove(filepath.Join(rootfs, "late")), os.WriteFile(filepath.Join(rootfs, "version"), []byte("thawed"), 0o644))
				if err != nil {
					t.Error(err)
				}
			}, err
		}
		for _, want = range []string{"plain", "verified"} {
			if want == "verified" {
				out.Verify = new(Verification)
			}
			round, err := watchedTransfer(ctx, m, out, in, func(n int) {
				if frozen.Load() {
					t.Errorf("the %s round has sent %d bytes during the freeze", want, n)
				}
			})
			must(t, err)
			if round.Verified != (out.Verify != nil) {
				t.Errorf("the %s round: %+v", want, round)
			}
			requireCheckpointVersion(t, m, other, "b", want)
		}
		must(t, errors.Join(m.DeleteCheckpoints(ctx, p, "a", 0), m.DeleteCheckpoints(ctx, p, "b", 0), deleteAll(m, p)))
		requireEmptyPool(t, m, p)
	})
}

func requireCheckpointVersion(t *testing.T, m *Manager, p Pool, chain, want string) {
	t.Helper()
	all, err := listCheckpoints(t.Context(), m.drivers[p.Driver], p, chain)
	must(t, err)
	must(t, m.ReadVolume(t.Context(), p, SnapshotVolume(all[len(all)-1].id(chain)), nil, func(dir string) error {
		got, err := os.ReadFile(filepath.Join(dir, "rootfs", "version"))
		if string(got) != want {
			t.Errorf("the latest round has %q, want %q", got, want)
		}
		return err
	}))
}

// A tightRound is a round from a dir pool of 32 MiB, in virtual time.
type tightRound struct {
	m      *Manager
	out    Outgoing
	in     Incoming
	rootfs string
	// beforeFreeze, if set, changes the volume. frozen is the duration of the latest freeze.
	beforeFreeze func()
	frozen       time.Duration
	isFrozen     atomic.Bool
}

func withTightRound(t *testing.T, test func(t *testing.T, r *tightRound)) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, to Pool) {
		disk := t.TempDir()
		must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"))
		t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
		from := createPool(t, m, Pool{ID: "small", Name: "small", Driver: "dir", Config: map[string]string{"source": disk}})
		r := &tightRound{m: m}
		r.out, r.in = groupRound(t, m, from, to)
		r.rootfs = filepath.Join(mountPath(t, m, from, ContainerVolume("b")), "rootfs")
		r.out.Freeze = func(context.Context) (func(), error) {
			if r.beforeFreeze != nil {
				r.beforeFreeze()
			}
			begun := time.Now()
			r.isFrozen.Store(true)
			return func() {
				r.frozen = time.Since(begun)
				r.isFrozen.Store(false)
			}, nil
		}
		synctest.Test(t, func(t *testing.T) { test(t, r) })
	})
}

// change writes a version, and a file that the pool has no room to spool.
func (r *tightRound) change(t *testing.T, version string) {
	if err := errors.Join(writeRandom(filepath.Join(r.rootfs, version), 18), os.WriteFile(filepath.Join(r.rootfs, "version"), []byte(version), 0o644)); err != nil {
		t.Error(err)
	}
}

func TestFreezeWithoutRoomForASpoolIsBounded(t *testing.T) {
	withTightRound(t, func(t *testing.T, r *tightRound) {
		r.beforeFreeze = func() { r.change(t, "fast") }
		_, err := transfer(t.Context(), r.m, r.out, r.in)
		must(t, err)

		must(t, os.Remove(filepath.Join(r.rootfs, "fast")))
		r.beforeFreeze = func() { r.change(t, "trickling") }
		_, err = watchedTransfer(t.Context(), r.m, r.out, r.in, func(int) {
			if r.isFrozen.Load() {
				time.Sleep(900 * time.Millisecond) // virtual
			}
		})
		requireError(t, err, api.DiskFull, "neither be buffered")
		if r.frozen != maxDirectFreeze {
			t.Errorf("the freeze has lasted %v", r.frozen)
		}
		requireCheckpointVersion(t, r.m, r.in.Targets[1].Pool, "b", "fast")
	})
}

func TestChangesDuringASlowPassAreSentBeforeTheFreeze(t *testing.T) {
	withTightRound(t, func(t *testing.T, r *tightRound) {
		must(t, writeRandom(filepath.Join(r.rootfs, "zz"), 1)) // the first pass has listed the directory when it sends this
		changed := false
		_, err := watchedTransfer(t.Context(), r.m, r.out, r.in, func(n int) {
			if n > 256<<10 && !changed {
				changed = true
				r.change(t, "meanwhile")
			}
			time.Sleep(time.Duration(n) * time.Second / (128 << 10)) // virtual
		})
		must(t, err)
		if r.frozen != 0 {
			t.Errorf("the freeze has lasted %v", r.frozen)
		}
		requireCheckpointVersion(t, r.m, r.in.Targets[1].Pool, "b", "meanwhile")
	})
}

func TestConformanceDeletionOfASourceEndsItsRound(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx := t.Context()
		out, in := groupRound(t, m, p, otherDirPool(t, m))
		must(t, m.CloneVolume(ctx, p, ContainerVolume("b"), ContainerVolume("b").Snapshot("s")))
		out.Sources[1].Snapshots, in.Targets[1].Snapshots = []NamedSnapshot{{"one", "s"}}, map[string]string{"s": "s"}
		out.Preemptible = true
		deleted := make(chan error, 1)
		out.Freeze = func(ctx context.Context) (func(), error) {
			go func() {
				err := m.DeleteVolume(t.Context(), p, ContainerVolume("b"))
				deleted <- errors.Join(err, m.DeleteSnapshots(t.Context(), p, []string{"s"}))
			}()
			<-ctx.Done()
			return nil, ctx.Err()
		}
		if _, err := watchedTransfer(ctx, m, out, in, func(int) {}); !errors.Is(err, ErrPreempted) {
			t.Errorf("the round: %v", err)
		}
		must(t, <-deleted)
	})
}
