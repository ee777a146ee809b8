package restic_test

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/restic"
)

// describe returns everything about a tree that a restore must preserve, by path.
func describe(t *testing.T, top string) map[string]string {
	found, firstLink := map[string]string{}, map[[2]uint64]string{}
	must(t, filepath.WalkDir(top, func(file string, entry fs.DirEntry, err error) error {
		must(t, err)
		var s unix.Stat_t
		must(t, unix.Lstat(file, &s))
		name, inode := strings.TrimPrefix(file, top), [2]uint64{s.Dev, s.Ino}
		if firstLink[inode] == "" {
			firstLink[inode] = name
		}
		target, _ := os.Readlink(file)
		text := fmt.Sprintf("%o %d:%d %v %d %q %q", s.Mode, s.Uid, s.Gid, s.Mtim, s.Rdev, target, firstLink[inode])
		if entry.Type().IsRegular() {
			content, err := os.ReadFile(file)
			must(t, err)
			text += fmt.Sprintf(" %x", sha256.Sum256(content))
		}
		buffer := make([]byte, 4096)
		n, err := unix.Llistxattr(file, buffer)
		must(t, err)
		for _, attribute := range slices.Sorted(slices.Values(strings.Split(string(buffer[:n]), "\x00")))[1:] {
			n, err := unix.Lgetxattr(file, attribute, buffer)
			must(t, err)
			text += fmt.Sprintf(" %s=%x", attribute, buffer[:n])
		}
		found[name] = text
		return nil
	}))
	return found
}

func words(values ...uint32) []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, values)
	return data
}

func TestRestoreReproducesEveryKindOfFile(t *testing.T) {
	f, source, target := newFixture(t), t.TempDir(), t.TempDir()
	for _, name := range []string{"setuid", "capable", "dir/plain", "shared/plain", "\xff\n\"\\", "sparse"} {
		write(t, source+"/"+name, name)
	}
	// The version, and then the tag with the permissions and the ID of: the owner, user 7, the group, the mask, the others.
	acl := words(2, 7<<16|1, ^uint32(0), 5<<16|2, 7, 5<<16|4, ^uint32(0), 5<<16|0x10, ^uint32(0), 0x20, ^uint32(0))
	for _, err := range []error{
		os.Chown(source+"/setuid", 1000, 70000), unix.Chmod(source+"/setuid", 0o6755), os.Link(source+"/setuid", source+"/dir/hard"),
		os.Symlink("/\xfe", source+"/link"), os.Lchown(source+"/link", 3, 4), unix.Lsetxattr(source+"/link", "trusted.a", []byte("b"), 0),
		unix.Setxattr(source+"/capable", "security.capability", words(0x02000001, 1<<unix.CAP_NET_RAW, 0, 0, 0), 0),
		unix.Setxattr(source+"/dir/plain", "user.binary", []byte{0, 255}, 0), unix.Setxattr(source+"/dir/plain", "user.empty", nil, 0),
		unix.Setxattr(source+"/capable", "system.posix_acl_access", acl, 0),
		unix.Setxattr(source+"/shared", "system.posix_acl_default", acl, 0),
		unix.Mkfifo(source+"/fifo", 0o640), unix.Mknod(source+"/whiteout", unix.S_IFCHR, 0), os.Mkdir(source+"/empty", 0),
		unix.Mknod(source+"/dir/null", unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))), os.Truncate(source+"/sparse", 32<<20),
		os.Chown(source, 5, 6), unix.Setxattr(source, "user.top", []byte("c"), 0),
		unix.Setxattr(source, "system.posix_acl_default", acl, 0), unix.Chmod(source, 0o3751),
	} {
		must(t, err)
	}
	want := describe(t, source)
	delete(want, "/dir/null")

	s := f.save(tree(source))
	must(t, os.Mkdir(target+"/dir", 0o700)) // as for a nested subvolume
	must(t, f.Restore(t.Context(), f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: target, Verify: true}))
	if diff := cmp.Diff(want, describe(t, target)); diff != "" {
		t.Error(diff)
	}
	var sparse unix.Stat_t
	must(t, unix.Stat(target+"/sparse", &sparse))
	if sparse.Blocks*512 > 9<<20 {
		t.Errorf("the hole was filled with %d bytes", sparse.Blocks*512)
	}
	if paths := string(f.restic("snapshots", "--json")); !strings.Contains(paths, `"paths":["/backup/root"]`) {
		t.Errorf("the tree is not at the fixed path: %s", paths)
	}
}

func TestBackupDoesNotReadWhatItsParentHas(t *testing.T) {
	f := newFixture(t)
	b := tree(dirWith(t, 1<<20))
	b.Parent = f.save(b).ID
	if s := f.save(b); s.Added > 10_000 || s.Bytes != 1<<20 {
		t.Errorf("saved %+v", s)
	}
	if summaries := string(f.restic("snapshots", "--json")); !strings.Contains(summaries, `"files_unmodified":1`) {
		t.Errorf("the file was read again: %s", summaries)
	}
}

func TestLongestPathIsRestoredAndALongerOneIsRefused(t *testing.T) {
	f, source := newFixture(t), t.TempDir()
	root, err := os.OpenRoot(source)
	must(t, err)
	defer root.Close()
	dir := strings.Repeat(strings.Repeat("d", 199)+"/", 20)
	longest := dir + strings.Repeat("f", unix.PathMax-1-len("/backup/root/"+dir))
	must(t, root.MkdirAll(dir, 0o700))
	must(t, root.WriteFile(longest, []byte("deep"), 0o600))
	s := f.save(tree(source))
	must(t, f.Restore(t.Context(), f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: t.TempDir(), Verify: true}))

	must(t, root.Symlink("target", longest+"f"))
	_, err = f.Backup(t.Context(), f.repo, tree(source))
	refused(t, err, api.SourceUnreadable)
	expectSnapshots(t, f, f.repo, restic.Filter{}, s)
}

// A file that root cannot read is hard to come by. The memory of a process has no page at offset 0.
func TestIncompleteSnapshotIsNeitherListedNorKept(t *testing.T) {
	f, source := newFixture(t), dirWith(t, 100)
	good := f.save(tree(source))
	write(t, source+"/unreadable", "")
	must(t, unix.Mount("/proc/self/mem", source+"/unreadable", "", unix.MS_BIND, ""))
	defer func() { must(t, unix.Unmount(source+"/unreadable", unix.MNT_DETACH)) }()
	_, err := f.Backup(t.Context(), f.repo, tree(source))
	refused(t, err, api.SourceUnreadable)

	// This is what restic leaves if it is not stopped in time.
	cmd := f.command("backup", "--host=web", "--tag=incusd-files=2", source)
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 3 || len(f.files("snapshots")) < 2 {
		t.Fatalf("restic has saved no incomplete snapshot: %s", out)
	}
	expectSnapshots(t, f, f.repo, restic.Filter{}, good)
	all, err := f.Snapshots(t.Context(), f.repo, restic.Filter{WithIncomplete: true})
	must(t, err)
	for _, s := range all {
		if s.Incomplete {
			must(t, f.Forget(t.Context(), f.repo, []string{s.ID}))
		}
	}
	must(t, f.Dump(t.Context(), f.repo, good.ID, "root/data", io.Discard))
	if left := f.files("snapshots"); len(left) != 1 {
		t.Errorf("the repository has %v", left)
	}
}
