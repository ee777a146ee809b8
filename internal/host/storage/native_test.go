package storage

import (
	"archive/tar"
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// withNativePools calls test with each real pool that has optimized archives.
func withNativePools(t *testing.T, test func(t *testing.T, m *Manager, p Pool)) {
	variants := []string{"btrfs"}
	if *realDrivers {
		variants = append(variants, "zfs")
	}
	withPools(t, variants, test)
}

func named(prefix string, names ...string) (snapshots []NamedSnapshot) {
	for _, name := range names {
		snapshots = append(snapshots, NamedSnapshot{name, prefix + name})
	}
	return snapshots
}

// exportNative returns an optimized archive and the names of its entries.
func exportNative(t *testing.T, m *Manager, p Pool, v Volume, snapshots []NamedSnapshot, backupFile []byte) (archive []byte, entries string) {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	released := false
	if must(t, errors.Join(m.SendNative(t.Context(), p, v, snapshots, backupFile, func() { released = true }, w), w.Close())); !released {
		t.Error("the volume stays locked for the whole export")
	}
	for r := tar.NewReader(bytes.NewReader(out.Bytes())); ; {
		head, err := r.Next()
		if err != nil {
			return out.Bytes(), strings.TrimSpace(entries)
		}
		entries += " " + strings.TrimPrefix(head.Name, "backup/")
	}
}

func importNative(t *testing.T, m *Manager, p Pool, v Volume, snapshots []NamedSnapshot, archive []byte) error {
	return m.ReceiveNative(t.Context(), p, v, snapshots, tar.NewReader(bytes.NewReader(archive)), nil)
}

func TestConformanceNativeArchiveSurvivesABranchedHistory(t *testing.T) {
	withNativePools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, want := t.Context(), ContainerVolume("1"), map[string]string{}
		must(t, m.CreateVolume(ctx, p, v, richTree))
		must(t, writeRandom(filepath.Join(mountPath(t, m, p, v), "rootfs", "big"), 1))
		snapshot := func(name string) {
			setVersion(t, m, p, v, name)
			want[name] = describe(t, m, p, v)
			must(t, m.CloneVolume(ctx, p, v, v.Snapshot(name)))
		}
		roundTrip := func(id string, names ...string) {
			archive, entries := exportNative(t, m, p, v, named("", names...), []byte("the configuration"))
			if !strings.HasSuffix(entries, "snapshots/"+names[len(names)-1]+".bin container.bin") || len(archive) > 2<<20 {
				t.Errorf("%d bytes in %s", len(archive), entries)
			}
			imported := sized(ContainerVolume(id), "32MiB")
			before := len(remainingVolumes(t, m, p))
			requireError(t, importNative(t, m, p, imported, named(id, names...), archive[:len(archive)-2000]), api.BadRequest, "Invalid optimized archive")
			requireError(t, importNative(t, m, p, sized(imported, "512KiB"), named(id, names...), archive), api.ConfigInvalid, "bytes in it")
			if left := remainingVolumes(t, m, p); len(left) != before {
				t.Errorf("failed imports have left %v", left)
			}
			must(t, importNative(t, m, p, imported, named(id, names...), archive))
			for _, name := range names {
				requireContent(t, m, p, SnapshotVolume(id+name), want[name])
			}
			requireContent(t, m, p, imported, describe(t, m, p, v))
			usage(t, m, p, imported, 0, 32<<20, 32<<20)
			if text, err := os.ReadFile(filepath.Join(mountPath(t, m, p, imported), backupFileName)); string(text) != "the configuration" {
				t.Errorf("%s: %q, %v", backupFileName, text, err)
			}
		}
		snapshot("one")
		write(t, filepath.Join(mountPath(t, m, p, v), "rootfs", "only in two"))
		snapshot("two")
		roundTrip("linear", "one", "two")

		must(t, m.CloneVolume(ctx, p, SnapshotVolume("one"), ContainerVolume("2")))
		must(t, m.DeleteVolume(ctx, p, v))
		v = ContainerVolume("2")
		snapshot("three")
		roundTrip("branched", "one", "two", "three")
		_, _ = exportNative(t, m, p, ContainerVolume("branched"), named("branched", "one", "two", "three"), nil)
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceNativeArchiveOfABlockVolume(t *testing.T) {
	withNativePools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, imported := t.Context(), blockVolume("v", "4MiB"), blockVolume("imported", "8MiB")
		must(t, m.CreateBlockVolume(ctx, p, v, 4<<20, bytes.NewReader(diskImage("one"))))
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		must(t, m.RestoreVolume(ctx, p, v, "one"))
		overwrite(t, m, p, v, diskImage("two"))
		archive, entries := exportNative(t, m, p, v, named("", "one"), nil)
		if !strings.HasSuffix(entries, "volume-snapshots/one.bin volume.bin") {
			t.Errorf("entries: %s", entries)
		}
		must(t, importNative(t, m, p, imported, named("new", "one"), archive))
		requireError(t, importNative(t, m, p, imported, named("again", "one"), archive), api.Conflict, "already exists")
		requireImage(t, m, p, imported, diskImage("two"), 8<<20)
		requireImage(t, m, p, v.Snapshot("newone"), diskImage("one"), 4<<20)
		if ids, err := m.Snapshots(ctx, p); err != nil || !slices.Equal(ids, []string{"newone", "one"}) {
			t.Errorf("snapshots: %v, %v", ids, err)
		}
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

// The pool is below the top of its file system, where btrfs receive resolves paths differently.
func TestNativeArchiveIncludesNestedSubvolumesAndReflinks(t *testing.T) {
	m, _ := newTestManager(t)
	requireDriver(t, m, "btrfs")
	disk, mounted := onBtrfs(t), t.TempDir()
	mustRun(t, "btrfs", "subvolume", "create", filepath.Join(disk, "@"))
	must(t, unix.Mount(filepath.Join(disk, "@"), mounted, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(mounted, 0) })
	p := createPool(t, m, Pool{ID: "1", Name: "pool", Driver: "btrfs", Config: map[string]string{"source": filepath.Join(mounted, "pool")}})
	ctx, v, imported := t.Context(), ContainerVolume("1"), ContainerVolume("2")
	must(t, m.CreateVolume(ctx, p, v, richTree))
	dir := mountPath(t, m, p, v)
	addNested(t, dir)
	must(t, writeRandom(filepath.Join(dir, "rootfs/big"), 1))
	mustRun(t, "cp", "--reflink", filepath.Join(dir, "rootfs/big"), filepath.Join(dir, "rootfs/same"))
	first := describe(t, m, p, v)
	must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
	mustRun(t, "cp", "--reflink", filepath.Join(dir, "rootfs/big"), filepath.Join(dir, "rootfs/later"))
	write(t, filepath.Join(dir, "rootfs/home/of-docker/later"))

	archive, entries := exportNative(t, m, p, v, named("", "one"), nil)
	if want := "optimized_header.yaml snapshots/one.bin snapshots/one_rootfs-home-of--docker.bin snapshots/one_rootfs-home-of--docker-layer.bin " +
		"container.bin container_rootfs-home-of--docker.bin container_rootfs-home-of--docker-layer.bin"; entries != want {
		t.Errorf("entries: %s", entries)
	}
	must(t, importNative(t, m, p, imported, named("new", "one"), archive))
	requireContent(t, m, p, SnapshotVolume("newone"), first)
	requireContent(t, m, p, imported, describe(t, m, p, v))
	requireNested(t, mountPath(t, m, p, imported))
}

// btrfsCommand encodes a command. attributes alternates types and values, which are strings or numbers.
func btrfsCommand(kind byte, attributes ...any) string {
	command := []byte{0, 0, 0, 0, kind, 0, 0, 0, 0, 0}
	for pair := range slices.Chunk(attributes, 2) {
		value := []byte(fmt.Sprint(pair[1]))
		if n, ok := pair[1].(int); ok {
			value = binary.LittleEndian.AppendUint64(nil, uint64(n))
		}
		command = appendAttribute(command, uint16(pair[0].(int)), value)
	}
	sealCommand(command)
	return string(command)
}

const ownUUID = "0123456789abcdef"

// btrfsStream returns a stream that creates a subvolume and runs some commands in it.
func btrfsStream(commands ...string) string {
	const attrTransaction = 2
	return btrfsStreamHeader + btrfsCommand(cmdSubvol, attrPath, "../name", attrUUID, ownUUID, attrTransaction, 1) + strings.Join(commands, "") + btrfsCommand(cmdEnd)
}

func TestInvalidBtrfsArchivesAreRefused(t *testing.T) {
	const cmdMkfile, cmdMkdir, cmdWrite, cmdClone, attrInode, attrOffset, attrData = 3, 4, 15, 16, 3, 18, 19
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		outside := t.TempDir()
		rootfs := btrfsCommand(cmdMkdir, attrPath, "rootfs", attrInode, 257)
		link := func(name string) string {
			return btrfsCommand(cmdSymlink, attrPath, name, attrInode, 258, attrPathLink, outside)
		}
		null := btrfsCommand(cmdMknod, attrPath, "null", attrInode, 258, attrMode, unix.S_IFCHR, attrRdev, int(unix.Mkdev(1, 3)))
		header := func(paths ...string) string { return "subvolumes: [{path: " + strings.Join(paths, "}, {path: ") + "}]" }
		receive := func(v Volume, header string, streams ...string) error {
			var out bytes.Buffer
			w := tar.NewWriter(&out)
			for i, content := range append([]string{header}, streams...) {
				name := []string{btrfsHeaderEntry, "backup/container.bin", "backup/container_link-nested.bin"}[i]
				if v.Kind == KindCustom {
					name = strings.Replace(name, "container", "volume", 1)
				}
				must(t, writeEntry(w, name, func(w io.Writer) error { _, err := io.WriteString(w, content); return err }))
			}
			return importNative(t, m, p, v, nil, out.Bytes())
		}
		v := ContainerVolume("1")
		for want, stream := range map[string]string{
			"not a btrfs send stream": strings.Repeat("x", 99),
			"checksum mismatch":       strings.Replace(btrfsStream(rootfs), "rootfs", "rootfz", 1),
			"truncated":               strings.TrimSuffix(btrfsStream(rootfs), btrfsCommand(cmdEnd)),
			"unexpected btrfs":        btrfsStream(rootfs, btrfsCommand(cmdSubvol, attrPath, "second")),
			"leads out of the volume": btrfsStream(btrfsCommand(cmdMkfile, attrPath, "../file")),
			"outside the archive":     btrfsStream(btrfsCommand(cmdClone, attrCloneUUID, "fedcba9876543210")),
			"mkfile link/file":        btrfsStream(link("link"), btrfsCommand(cmdMkfile, attrPath, "link/file", attrInode, 259)),
			"No such device":          btrfsStream(rootfs, null, btrfsCommand(cmdWrite, attrPath, "null", attrOffset, 0, attrData, "x")),
			"wrong file type":         btrfsStream(link("rootfs")),
		} {
			requireError(t, receive(v, header("/"), stream), api.BadRequest, want)
		}
		requireError(t, receive(v, header("/", "/../nested"), btrfsStream(rootfs)), api.BadRequest, "has the subvolume")
		requireError(t, receive(v, header("/", "/link/nested"), btrfsStream(rootfs, link("link")), btrfsStream()), api.BadRequest, "link")
		requireError(t, receive(blockVolume("v", ""), header("/"), btrfsStream(link(blockFileName))), api.BadRequest, "no disk image")
		limited := sized(v, "1MiB")
		limited.EnforceSize = true
		requireError(t, receive(limited, header("/"), strings.Repeat("x", 3<<20)), api.TooLarge, "more than the size")
		requireEmptyPool(t, m, p)
		if created := names(t, outside); created != "" {
			t.Errorf("created outside the volume: %s", created)
		}

		must(t, receive(v, header("/"), btrfsStream(rootfs, null)))
		var s unix.Stat_t
		if must(t, unix.Stat(filepath.Join(mountPath(t, m, p, v), "null"), &s)); s.Rdev != 0 {
			t.Errorf("a device node has the number %x", s.Rdev)
		}
	})
}

func FuzzStreamFilterOutputPassesTheFilter(f *testing.F) {
	f.Add(byte(cmdMknod), []byte(btrfsCommand(cmdMknod, attrPath, "a", attrMode, 1, attrRdev, 2, attrCloneUUID, ownUUID)[commandHeaderSize:]))
	f.Fuzz(func(t *testing.T, kind byte, attributes []byte) {
		command := append([]byte{0, 0, 0, 0, kind, 0, 0, 0, 0, 0}, attributes...)
		sealCommand(command)
		var once bytes.Buffer
		if (&streamFilter{uuids: map[string][]byte{}}).copy(&once, strings.NewReader(btrfsStream(string(command))), "name") != nil || once.Len() > maxCommandSize {
			return
		}
		must(t, (&streamFilter{uuids: map[string][]byte{}}).copy(io.Discard, &once, "name"))
	})
}

func TestOnlyPlainZFSStreamsAreAccepted(t *testing.T) {
	t.Parallel()
	for want, change := range map[string][2]int{
		"<nil>": {0, 0}, "not a ZFS send stream": {8, 0}, "properties": {16, 2}, "encryption": {19, 4},
		"content type": {32, 3}, "not based": {36, 1}, "the one before": {48, 7},
	} {
		begin := make([]byte, 312)
		binary.LittleEndian.PutUint64(begin[8:], 0x2f5bacbac)
		begin[16], begin[32] = 1, 2
		begin[change[0]] = byte(change[1])
		if err := checkZFSStream(bufio.NewReader(bytes.NewReader(begin)), false, false); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("want %s: %v", want, err)
		}
	}
}

func TestMirrorWritesOnlyTheDifference(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("changing the owners of files needs root")
	}
	source, target := t.TempDir(), t.TempDir()
	at := func(name string) string { return filepath.Join(source, "rootfs", name) }
	content := &mirror{host: host{dir: t.TempDir()}}
	defer content.close()
	must(t, errors.Join(richTree(t.Context(), source), content.update(t.Context(), source, target)))
	unchanged, err := os.Open(filepath.Join(target, "rootfs", "cap"))
	must(t, err)
	defer unchanged.Close()
	version, err := os.Stat(at("version"))
	must(t, errors.Join(err,
		os.WriteFile(at("version"), []byte("VERSION"), 0o644), os.Chtimes(at("version"), version.ModTime(), version.ModTime()),
		unix.Removexattr(at("xattr"), "user.note"), unix.Removexattr(at("home"), "system.posix_acl_default"), os.Chown(at("home"), 1, 2),
		os.Remove(at("hard2")), os.Link(at("acl"), at("hard2")), os.Remove(at("link")), os.Mkdir(at("link"), 0o700), os.Remove(at("fifo")),
	))
	must(t, content.update(t.Context(), source, target))
	if got, want := describeDir(t, target), describeDir(t, source); got != want {
		t.Errorf("the mirror has\n%swant\n%s", got, want)
	}
	var s unix.Stat_t
	if must(t, unix.Fstat(int(unchanged.Fd()), &s)); s.Nlink != 1 {
		t.Error("an unchanged file was copied again")
	}
}

func TestMirrorFollowsDiskImages(t *testing.T) {
	source, target := filepath.Join(t.TempDir(), "source"), filepath.Join(t.TempDir(), "target")
	content := &mirror{host: host{dir: t.TempDir()}, block: true}
	defer content.close()
	must(t, os.WriteFile(target, nil, 0o600))
	for _, blocks := range []string{"ab\x00c", "a\x00bcde", "x", "x\x00\x00c"} {
		var want []byte
		for _, b := range []byte(blocks) {
			want = append(want, bytes.Repeat([]byte{b}, 24<<10)...)
		}
		must(t, errors.Join(os.WriteFile(source, want, 0o600), os.Truncate(target, int64(len(want)))))
		must(t, content.update(t.Context(), source, target))
		if got, err := os.ReadFile(target); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the mirror of %q differs: %v", blocks, err)
		}
	}
}
