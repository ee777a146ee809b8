package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// unpackImage writes a richTree and a file of 4 MiB with fixed times, and a metadata.yaml with the current one.
func unpackImage(ctx context.Context, dir string) error {
	fixTime := func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, unix.Lutimes(path, []unix.Timeval{{Sec: 1e9}, {Sec: 1e9}}))
	}
	rootfs := filepath.Join(dir, "rootfs")
	return errors.Join(richTree(ctx, dir), writeRandom(filepath.Join(rootfs, "big"), 4), filepath.WalkDir(rootfs, fixTime),
		os.WriteFile(filepath.Join(dir, "metadata.yaml"), nil, 0o644), os.Chtimes(filepath.Join(dir, "metadata.yaml"), time.Time{}, time.Now()))
}

func TestTransferBetweenBtrfsPoolsOmitsAnImageThatBothHave(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, b := t.Context(), smallPool("btrfs")
		b.ID, b.Name = b.ID+"2", b.Name+"2"
		b = createPool(t, m, b)
		image := ImageVolume("f0")
		volume := func(id string) Volume { return Volume{Kind: KindContainer, ID: id, Image: image.ID} }
		must(t, errors.Join(m.CreateVolume(ctx, a, volume("1"), unpackImage), m.CreateVolume(ctx, b, image, unpackImage)))
		rootfs := func(p Pool, v Volume) string { return filepath.Join(v.pathIn(m.host.mountpoint(p)), "rootfs") }
		at := func(name string) string { return filepath.Join(rootfs(a, volume("1")), name) }
		alter(t, at("big"), 3<<20, "changed")
		alter(t, at("hard2"), 0, "both")
		must(t, errors.Join(os.Rename(at("big"), at("home/moved")), os.Remove(at("link")), os.Mkdir(at("link"), 0o700), os.Chown(at("fifo"), 3, 4)))
		must(t, m.CloneVolume(ctx, a, volume("1"), volume("1").Snapshot("s1")))
		setVersion(t, m, a, volume("1"), "2")

		requireSameRootfs := func(p Pool, v Volume, otherPool Pool, other Volume) {
			t.Helper()
			if want, got := describeDir(t, rootfs(p, v)), describeDir(t, rootfs(otherPool, other)); got != want {
				t.Errorf("%s has\n%s\nwant\n%s", other.ID, got, want)
			}
		}
		send := func(from Pool, id string, to Pool, toID string, untrusted, wantSmall bool) {
			t.Helper()
			out := Outgoing{Sources: []Source{{Pool: from, Volume: volume(id)}}}
			round, err := transfer(ctx, m, out, Incoming{Untrusted: untrusted, Targets: []Target{{Pool: to, Volume: volume(toID)}}})
			if must(t, err); round.Bytes < 1<<20 != wantSmall {
				t.Errorf("the copy %s took %d bytes", toID, round.Bytes)
			}
			requireSameRootfs(from, volume(id), to, volume(toID))
		}
		send(a, "1", b, "there", false, true)
		send(b, "there", a, "back", false, true)
		send(a, "1", b, "untrusted", true, false)
		send(b, "untrusted", a, "unrelated", false, false)

		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: volume("1"), Chain: "chain", Snapshots: []NamedSnapshot{{"one", "s1"}}}}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: volume("rounds"), Chain: "chain", Snapshots: map[string]string{"s1": "t1"}}}}
		for _, version := range []string{"3", "4"} {
			setVersion(t, m, a, volume("1"), version)
			round, err := transfer(ctx, m, out, in)
			requireSmall(t, round, err)
			out.Checkpoint, in.Checkpoint = false, false
		}
		requireSameRootfs(a, volume("1"), b, volume("rounds"))
		requireSameRootfs(a, SnapshotVolume("s1"), b, SnapshotVolume("t1"))

		alter(t, filepath.Join(rootfs(b, image), "big"), 0, "damaged")
		send(a, "1", b, "other-content", false, false)
		must(t, m.DeleteVolume(ctx, b, image))
		send(a, "1", b, "no-image", false, false)

		must(t, m.DeleteVolume(ctx, a, image))
		for _, p := range []Pool{a, b} {
			must(t, errors.Join(m.DeleteCheckpoints(ctx, p, "chain", 0), deleteAll(m, p)))
			requireEmptyPool(t, m, p)
		}
	})
}
