package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/internal/host/storage/delta"
)

// FuzzAppliedStreamStaysInside applies one command to a directory that has symbolic links to the outside.
func FuzzAppliedStreamStaysInside(f *testing.F) {
	for kind := range uint16(cmdEnd) {
		for _, path := range []string{"dir/file", "link", "../outside/file"} {
			f.Add(kind, path, "own")
			f.Add(kind, "new", path)
			f.Add(kind, "own", path)
		}
	}
	f.Fuzz(func(t *testing.T, kind uint16, path, other string) {
		top := t.TempDir()
		at := func(name string) string { return filepath.Join(top, name) }
		must(t, errors.Join(os.Mkdir(at("volume"), 0o755), os.Mkdir(at("outside"), 0o755), os.WriteFile(at("outside/file"), []byte("secret"), 0o600),
			os.WriteFile(at("volume/own"), nil, 0o600), os.Symlink("../outside", at("volume/dir")), os.Symlink("../outside/file", at("volume/link"))))
		command := binary.LittleEndian.AppendUint16(make([]byte, 4), kind)
		command = append(command, 0, 0, 0, 0)
		for attribute, value := range map[uint16]string{
			attrPath: path, attrPathTo: other, attrPathLink: other, attrClonePath: other, attrData: "data", attrCloneLength: "\x06",
			attrXattrName: "user.note", attrMode: "\xff\x11", attrUID: "\x07",
		} {
			command = appendAttribute(command, attribute, []byte(value))
		}
		sealCommand(command)
		end := []byte{0, 0, 0, 0, cmdEnd, 0, 0, 0, 0, 0}
		sealCommand(end)
		volume, err := openDir(at("volume"))
		must(t, err)
		defer volume.Close()
		before := describeDir(t, at("outside"))
		_ = applyStream(t.Context(), bytes.NewReader(slices.Concat([]byte(btrfsStreamHeader), command, end)), volume, nil, delta.Limits{})
		var own unix.Stat_t
		if _ = unix.Lstat(at("volume/own"), &own); describeDir(t, at("outside")) != before || own.Mode&unix.S_IFMT == unix.S_IFREG && own.Size > 4 {
			t.Error("the stream has left its directory")
		}
	})
}

// TestAppliedStreamsFollowRandomChanges replicates a group of two volumes, of which the second is on dir.
func TestAppliedStreamsFollowRandomChanges(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, r, b := t.Context(), rand.New(rand.NewPCG(1, 2)), smallPool("btrfs")
		b.ID, b.Name = b.ID+"2", b.Name+"2"
		b, dir := createPool(t, m, b), createPool(t, m, Pool{ID: "dir", Name: "dir", Driver: "dir"})
		one, two := ContainerVolume("1"), ContainerVolume("2")
		must(t, errors.Join(m.CreateVolume(ctx, a, one, richTree), m.CreateVolume(ctx, dir, two, richTree)))
		var want [2]string
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: one, Chain: "1"}, {Pool: dir, Volume: two, Chain: "2"}}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: one, Chain: "1"}, {Pool: b, Volume: two, Chain: "2"}}}
		change := func() {
			for range 30 {
				changeRandomly(r, mountPath(t, m, a, one))
				changeRandomly(r, mountPath(t, m, dir, two))
			}
		}
		out.Freeze = func(context.Context) (func(), error) {
			change()
			want = [2]string{describe(t, m, a, one), describe(t, m, dir, two)}
			return change, nil
		}
		for n := range 10 {
			setVersion(t, m, a, one, strconv.Itoa(n))
			round, err := transfer(ctx, m, out, in)
			must(t, err)
			for i, chain := range []string{"1", "2"} {
				active := ContainerVolume(fmt.Sprintf("%s-%d", chain, n))
				must(t, m.ActivateCheckpoint(ctx, b, chain, round.Number, active))
				requireContent(t, m, b, active, want[i])
			}
		}
	})
}

func TestAppliedStreamsKeepPermissions(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, v, b := t.Context(), ContainerVolume("1"), smallPool("btrfs")
		b.ID, b.Name = b.ID+"2", b.Name+"2"
		b = createPool(t, m, b)
		must(t, m.CreateVolume(ctx, a, v, richTree))
		at := func(name string) string { return filepath.Join(mountPath(t, m, a, v), "rootfs", name) }
		must(t, errors.Join( // home has a default ACL, which a rename does not apply
			os.Mkdir(at("private"), 0o750), os.Rename(at("private"), at("home/private")),
			os.WriteFile(at("secret"), nil, 0o640), os.Rename(at("secret"), at("home/secret")),
		))
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "1"}}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "1"}}}
		_, err := transfer(ctx, m, out, in)
		must(t, errors.Join(err, os.Chown(at("cap"), 9, 9), unix.Chmod(at("cap"), 0o4755)))
		out.Checkpoint, in.Checkpoint = false, false
		_, err = transfer(ctx, m, out, in)
		must(t, err)
		requireContent(t, m, b, v, describe(t, m, a, v))
	})
}

// changeRandomly attempts one change in a directory. Many fail.
func changeRandomly(r *rand.Rand, dir string) {
	pick := func() string {
		return filepath.Join(dir, []string{"a", "b", "c", "a/a", "a/b", "b/a", "b/b", "a/a/a", "b/a/b"}[r.IntN(9)])
	}
	path := pick()
	switch r.IntN(10) {
	case 0, 1:
		_ = os.WriteFile(path, bytes.Repeat([]byte{byte(r.Int())}, r.IntN(100_000)), 0o644)
	case 2, 3:
		_ = os.Mkdir(path, 0o755)
	case 4:
		_ = os.RemoveAll(path)
	case 5, 6:
		_ = unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, pick(), uint(r.IntN(2))*unix.RENAME_EXCHANGE)
	case 7:
		_ = os.Link(path, pick())
	case 8:
		_ = os.Symlink("none/none", path)
	case 9: // a reflink on btrfs
		from, _ := os.Open(path)
		to, _ := os.OpenFile(pick(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		_, _ = to.ReadFrom(from)
		from.Close()
		to.Close()
	}
}
