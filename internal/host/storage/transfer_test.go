package storage

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/testenv/poll"
)

// transfer runs a round between two pools of one Manager. It returns the receiver's result.
func transfer(ctx context.Context, m *Manager, out Outgoing, in Incoming) (Round, error) {
	a, b := net.Pipe()
	return transferOver(ctx, m, a, b, out, in)
}

func transferOver(ctx context.Context, m *Manager, a, b io.ReadWriteCloser, out Outgoing, in Incoming) (Round, error) {
	sent := make(chan error)
	go func() { _, err := m.Send(ctx, a, out); sent <- err }()
	round, err := m.Receive(ctx, b, in)
	return round, cmp.Or(err, <-sent)
}

// copyVolume copies a volume in one round. The fakes of ZFS have no streams.
func copyVolume(ctx context.Context, m *Manager, fromPool Pool, from Volume, toPool Pool, to Volume) error {
	in := Incoming{Targets: []Target{{Pool: toPool, Volume: to}}, Untrusted: !*realDrivers && toPool.Driver == "zfs"}
	_, err := transfer(ctx, m, Outgoing{Sources: []Source{{Pool: fromPool, Volume: from}}}, in)
	return err
}

// withPoolPairs calls test with a pool of each real variant and another pool of the same driver, which for dir is also paired
// with btrfs. LVM, whose tools are slow, is paired with dir.
func withPoolPairs(t *testing.T, test func(t *testing.T, m *Manager, a, b Pool)) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		others := map[string][]string{"dir": {"dir", "btrfs"}, "lvm": {"dir"}}[p.Driver]
		if others == nil {
			others = []string{p.Driver}
		}
		for _, driver := range others {
			t.Run("with "+driver, func(t *testing.T) {
				other := smallPool(driver)
				other.ID, other.Name = other.ID+"2"+driver, other.Name+"2"+driver
				requireDriver(t, m, driver)
				other = createPool(t, m, other)
				test(t, m, p, other)
				for _, p := range []Pool{p, other} {
					must(t, errors.Join(m.DeleteCheckpoints(t.Context(), p, "chain", 0), deleteAll(m, p)))
					requireEmptyPool(t, m, p)
				}
				if indexes, _ := listDirectories(m.cfg.Dir, indexDir); len(indexes) > 0 {
					t.Errorf("indexes left behind: %v", indexes)
				}
			})
		}
	})
}

// alter changes a part of a file, and hides that from a comparison of sizes and times.
func alter(t *testing.T, path string, at int64, text string) {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	_, err = file.WriteAt([]byte(text), at)
	must(t, errors.Join(err, file.Close(), os.Chtimes(path, info.ModTime(), info.ModTime())))
}

// sourceTree creates a container volume with a richTree and a file of 4 MiB, and returns its rootfs.
func sourceTree(t *testing.T, m *Manager, p Pool, v Volume) string {
	t.Helper()
	must(t, m.CreateVolume(t.Context(), p, v, richTree))
	rootfs := filepath.Join(mountPath(t, m, p, v), "rootfs")
	must(t, writeRandom(filepath.Join(rootfs, "big"), 4))
	return rootfs
}

func requireSmall(t *testing.T, round Round, err error) {
	t.Helper()
	if must(t, err); round.Bytes > 1<<20 {
		t.Fatalf("an increment took %d bytes", round.Bytes)
	}
}

func TestConformanceTransferMovesInRounds(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, b, a Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		rootfs := sourceTree(t, m, a, v)
		at := func(name string) string { return filepath.Join(rootfs, name) }
		must(t, m.CloneVolume(ctx, a, v, v.Snapshot("s1")))
		setVersion(t, m, a, v, "2")
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "chain", Snapshots: []NamedSnapshot{{"gone", "s0"}, {"one", "s1"}}}}}
		in := Incoming{Checkpoint: true, Disposable: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain", Snapshots: map[string]string{"s0": "t0", "s1": "t1"}}}}
		round, err := transfer(ctx, m, out, in)
		if must(t, err); round.Number != 1 || round.Bytes > 5<<20 || !slices.Equal(round.Missing, []string{"s0"}) {
			t.Fatalf("first round: %+v", round)
		}
		if volumes, err := m.Volumes(ctx, b); err != nil || len(volumes) != 1 || volumes[0].ID != "t1" {
			t.Errorf("the target lists %v, %v", volumes, err)
		}

		alter(t, at("big"), 3<<20, "changed")
		alter(t, at("hard2"), 0, "both")
		must(t, errors.Join(os.Rename(at("xattr"), at("home/moved")), os.Remove(at("link")), os.Mkdir(at("link"), 0o700),
			unix.Removexattr(at("acl"), "system.posix_acl_access"), os.Chown(at("fifo"), 3, 4), os.Truncate(at("version"), 0)))
		out.Checkpoint, in.Checkpoint = false, false
		round, err = transfer(ctx, m, out, in)
		requireSmall(t, round, err)
		must(t, m.DeleteCheckpoints(ctx, b, "chain", 0))
		requireContent(t, m, b, v, describe(t, m, a, v))
		setVersion(t, m, b, v, "writable")
		requireContent(t, m, b, SnapshotVolume("t1"), describe(t, m, a, SnapshotVolume("s1")))
	})
}

// A cutConn fails after a number of bytes have been written.
type cutConn struct {
	net.Conn
	left int
}

func (c *cutConn) Write(p []byte) (int, error) {
	if c.left -= len(p); c.left < 0 {
		c.Close()
	}
	return c.Conn.Write(p)
}

func TestConformanceTransferReplicatesAndReverses(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, b, a Pool) {
		ctx, v, promoted := t.Context(), ContainerVolume("1"), ContainerVolume("2")
		rootfs := sourceTree(t, m, a, v)
		freezes := 0
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "chain"}}, Freeze: func(context.Context) (func(), error) {
			freezes++
			alter(t, filepath.Join(rootfs, "big"), int64(freezes)<<10, "just before the freeze")
			return func() {}, nil
		}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain"}}}
		_, err := transfer(ctx, m, out, in)
		must(t, err)
		first := describe(t, m, a, v)

		must(t, writeRandom(filepath.Join(rootfs, "lost"), 2))
		x, y := net.Pipe()
		_, err = transferOver(ctx, m, &cutConn{x, 1 << 20}, y, out, in)
		requireError(t, err, api.Unavailable, "interrupted")
		must(t, errors.Join(os.Remove(filepath.Join(rootfs, "lost")), os.Chmod(filepath.Join(rootfs, "hard1"), 0o600)))
		round, err := transfer(ctx, m, out, in)
		requireSmall(t, round, err)
		all, err := listCheckpoints(ctx, m.drivers[b.Driver], b, "chain")
		if must(t, err); len(all) != 2 || all[1].round() != round.Number {
			t.Fatalf("round %d has left %v", round.Number, all)
		}
		links := regexp.MustCompile(`links=\d+`) // on dir, checkpoints share files
		if got := describe(t, m, b, SnapshotVolume(all[0].id("chain"))); links.ReplaceAllString(got, "") != links.ReplaceAllString(first, "") {
			t.Errorf("the first checkpoint has become\n%s", got)
		}

		must(t, m.DeleteCheckpoints(ctx, b, "chain", round.Number))
		must(t, m.ActivateCheckpoint(ctx, b, "chain", round.Number, promoted))
		requireContent(t, m, b, promoted, describe(t, m, a, v))

		setVersion(t, m, b, promoted, "promoted")
		setVersion(t, m, a, v, "diverged")
		round, err = transfer(ctx, m, Outgoing{Sources: []Source{{Pool: b, Volume: promoted, Chain: "chain"}}},
			Incoming{Targets: []Target{{Pool: a, Volume: promoted, Chain: "chain", Seed: &v}}})
		requireSmall(t, round, err)
		requireContent(t, m, a, promoted, describe(t, m, b, promoted))
	})
}

func TestConformanceTransferRefreshesABlockVolume(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, b, a Pool) {
		ctx := t.Context()
		v := Volume{ID: "v", Project: "default", Name: "v", ContentType: api.VolumeBlock, Config: map[string]string{"size": "8MiB"}}
		image := strings.Repeat("incusd..", 1<<18) + string(make([]byte, 6<<20))
		must(t, m.CreateBlockVolume(ctx, a, v, int64(len(image)), strings.NewReader(image)))
		must(t, m.CloneVolume(ctx, a, v, v.Snapshot("s1")))
		out := Outgoing{Sources: []Source{{Pool: a, Volume: v, Snapshots: []NamedSnapshot{{"one", "s1"}}}}}
		in := Incoming{Targets: []Target{{Pool: b, Volume: v, Snapshots: map[string]string{"s1": "s1"}}}}
		_, err := transfer(ctx, m, out, in)
		must(t, err)
		_, err = transfer(ctx, m, out, in)
		requireError(t, err, api.Conflict, "already exists")

		path, err := m.drivers[a.Driver].BlockPath(ctx, a, v)
		must(t, err)
		alter(t, path, 1<<20, string(make([]byte, 40<<10)))
		alter(t, path, 7<<20, "new")
		want, err := os.ReadFile(path)
		must(t, err)
		in.Targets[0].Seed, in.Targets[0].Volume.Replace = &v, true
		round, err := transfer(ctx, m, out, in)
		requireSmall(t, round, err)
		for v, want := range map[*Volume]string{&v: string(want), new(v.Snapshot("s1")): image} {
			must(t, m.ReadVolume(ctx, b, *v, nil, func(path string) error {
				got, err := os.ReadFile(path)
				if string(got) != want {
					t.Errorf("%s differs", v.path())
				}
				return err
			}))
		}
	})
}

func TestTransferOfAnIdleVolumeCreatesNothing(t *testing.T) {
	withPools(t, []string{"btrfs", "dir"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		b := createPool(t, m, Pool{ID: "other", Name: "other", Driver: "dir"})
		must(t, m.CreateVolume(ctx, a, v, richTree))
		frozen := false
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "chain"}}, Freeze: func(context.Context) (func(), error) {
			frozen = true
			return func() {}, nil
		}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain"}}}
		var idle Round
		poll.Require(t, time.Minute, "the change times are old enough for an unchanged round", poll.True(func() bool {
			last := idle
			var err error
			frozen = false
			idle, err = transfer(ctx, m, out, in)
			if must(t, err); idle.Unchanged && (idle.Number != last.Number || frozen) {
				t.Errorf("after round %d: %+v, frozen: %v", last.Number, idle, frozen)
			}
			return idle.Unchanged
		}))
		// Unlike alter, this changes no metadata explicitly, so on btrfs it stays in the page cache.
		file, err := os.OpenFile(filepath.Join(mountPath(t, m, a, v), "rootfs", "version"), os.O_WRONLY, 0)
		must(t, err)
		_, err = file.WriteString("V")
		must(t, errors.Join(err, file.Close()))
		round, err := transfer(ctx, m, out, in)
		if must(t, err); !idle.Unchanged || round.Unchanged {
			t.Fatalf("idle: %+v; after a write: %+v", idle, round)
		}
		must(t, m.ActivateCheckpoint(ctx, b, "chain", round.Number, v))
		requireContent(t, m, b, v, describe(t, m, a, v))
	})
}

// subvolumes describes the nested subvolumes of a volume.
func subvolumes(t *testing.T, dir string) string {
	t.Helper()
	var header btrfsHeader
	must(t, header.add("", dir, "/"))
	return fmt.Sprint(header.Subvolumes[1:])
}

func TestNestedSubvolumesSurviveEveryTransfer(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		b := smallPool("btrfs")
		b.ID, b.Name = b.ID+"2", b.Name+"2"
		b, dir := createPool(t, m, b), createPool(t, m, Pool{ID: "dir", Name: "dir", Driver: "dir"})
		rootfs := sourceTree(t, m, a, v)
		nest := func(path string) {
			_, err := execute(ctx, "btrfs", "subvolume", "create", filepath.Join(rootfs, path))
			must(t, err)
			write(t, filepath.Join(rootfs, path, "file"))
		}
		requireSame := func(p Pool, to Volume) {
			t.Helper()
			requireContent(t, m, p, to, describe(t, m, a, v))
			if got, want := subvolumes(t, mountPath(t, m, p, to)), subvolumes(t, mountPath(t, m, a, v)); got != want {
				t.Errorf("subvolumes %s, want %s", got, want)
			}
		}
		must(t, os.Mkdir(filepath.Join(rootfs, "old"), 0o755))
		for _, path := range []string{"home/outer", "home/outer/inner", "old/gone", "still"} {
			nest(path)
		}
		must(t, setReadOnly(filepath.Join(rootfs, "home/outer")))
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "chain"}}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain"}}}
		_, err := transfer(ctx, m, out, in)
		must(t, err)
		must(t, copyVolume(ctx, m, a, v, b, ContainerVolume("seed")))

		must(t, os.RemoveAll(filepath.Join(rootfs, "old")))
		nest("new")
		write(t, filepath.Join(rootfs, "home/outer/inner/more"))
		out.Checkpoint, in.Checkpoint = false, false
		round, err := transfer(ctx, m, out, in)
		requireSmall(t, round, err)
		requireSame(b, v)

		round, err = transfer(ctx, m, Outgoing{Sources: []Source{{Pool: a, Volume: v}}}, Incoming{Targets: []Target{{Pool: b, Volume: ContainerVolume("refreshed"), Seed: new(ContainerVolume("seed"))}}})
		requireSmall(t, round, err)
		requireSame(b, ContainerVolume("refreshed"))

		must(t, copyVolume(ctx, m, a, v, dir, v))
		must(t, copyVolume(ctx, m, dir, v, b, ContainerVolume("detour")))
		requireSame(b, ContainerVolume("detour"))

		var packed bytes.Buffer
		must(t, archive.Pack(ctx, filepath.Dir(rootfs), []string{"rootfs"}, &packed))
		must(t, m.CreateVolume(ctx, b, ContainerVolume("imported"), func(_ context.Context, dir string) error {
			tree, err := archive.OpenTree(dir)
			must(t, err)
			defer tree.Close()
			for entries := tar.NewReader(&packed); ; {
				head, err := entries.Next()
				if err != nil {
					return errors.Join(tree.Finish(), os.Chown(dir, 9, 10), os.Chmod(dir, 0o751))
				}
				must(t, tree.Add(filepath.Clean(head.Name), head.Linkname, head, entries))
			}
		}))
		requireSame(b, ContainerVolume("imported"))
	})
}

func TestUntrustedSenderIsBounded(t *testing.T) {
	withPools(t, []string{"btrfs", "dir"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, to := t.Context(), ContainerVolume("1"), ContainerVolume("2")
		rootfs := sourceTree(t, m, p, v)
		must(t, unix.Mknod(filepath.Join(rootfs, "null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
		out, in := Outgoing{Sources: []Source{{Pool: p, Volume: v}}}, Incoming{Untrusted: true, Targets: []Target{{Pool: p, Volume: to, Limit: 1 << 20}}}
		_, err := transfer(ctx, m, out, in)
		requireError(t, err, api.TooLarge, "exceed the limit")

		in.Targets[0].Limit = 5 << 20
		must(t, errors.Join(os.Rename(rootfs, rootfs+"2"), os.Symlink("rootfs2", rootfs)))
		_, err = transfer(ctx, m, out, in)
		requireError(t, err, api.BadRequest, "rootfs is missing or has the wrong file type")
		if left := remainingVolumes(t, m, p); len(left) != 1 {
			t.Errorf("volumes: %v", left)
		}

		must(t, errors.Join(os.Remove(rootfs), os.Rename(rootfs+"2", rootfs)))
		_, err = transfer(ctx, m, out, in)
		must(t, err)
		var s unix.Stat_t
		if err := unix.Lstat(filepath.Join(mountPath(t, m, p, to), "rootfs", "null"), &s); err != nil || s.Rdev != 0 {
			t.Errorf("device %#x, %v", s.Rdev, err)
		}
	})
}

func TestDiscardedVolumeIsGoneBeforeItsPurge(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, d, v := t.Context(), m.drivers["dir"], ContainerVolume("1")
		must(t, m.CreateVolume(ctx, p, v, richTree))
		for range 2 {
			purge, err := m.DiscardVolume(ctx, p, v)
			must(t, err)
			if _, found, _ := d.FindVolume(ctx, p, v); found {
				t.Error("the volume still exists")
			}
			purge()
			if left, err := listIDs(ctx, d, p, kindTemporary); err != nil || len(left) > 0 {
				t.Errorf("the purge has left %v: %v", left, err)
			}
		}
	})
}
