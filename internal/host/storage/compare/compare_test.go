package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

type jsonConn struct {
	*json.Encoder
	*json.Decoder
}

func (c jsonConn) Send(message any) error    { return c.Encode(message) }
func (c jsonConn) Receive(message any) error { return c.Decode(message) }

func newConn(stream io.ReadWriter) Conn {
	return jsonConn{json.NewEncoder(stream), json.NewDecoder(stream)}
}

// compareTrees is compareAsOf for a source that counts as captured long after its last change.
func compareTrees(t *testing.T, source, copy Tree, options Options) Result {
	t.Helper()
	return compareAsOf(t, source, copy, options, Now().Add(time.Hour))
}

func compareAsOf(t *testing.T, source, copy Tree, options Options, asOf time.Time) Result {
	t.Helper()
	options.AsOf = asOf
	if options.Known == nil {
		options.Known = new(Known)
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	a, b := os.NewFile(uintptr(fds[0]), "source"), os.NewFile(uintptr(fds[1]), "copy")
	served := make(chan error)
	go func() {
		err := Serve(t.Context(), newConn(b), copy)
		served <- errors.Join(err, b.Close())
	}()
	result, err := Run(t.Context(), newConn(a), source, options)
	must(t, err, a.Close(), <-served)
	return result
}

func requireDifferences(t *testing.T, result Result, want ...string) {
	t.Helper()
	var got []string
	for _, d := range result.Differences {
		got = append(got, d.Path+" "+d.Kind)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("differences: %q, want %q", got, want)
	}
}

func randomBytes(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

// twoTrees returns a tree with every type of entry that needs no privilege, and a copy of it.
func twoTrees(t *testing.T) (source, copy Tree) {
	source.Path, copy.Path = filepath.Join(t.TempDir(), "tree"), filepath.Join(t.TempDir(), "tree")
	at := func(name string) string { return filepath.Join(source.Path, name) }
	must(t, os.MkdirAll(at("a/b"), 0o755), os.MkdirAll(at("a.b"), 0o755), os.Mkdir(at("z"), 0o700),
		os.WriteFile(at("a/b/data"), randomBytes(readSize+5000), 0o644), os.WriteFile(at("a/\xff\n"), nil, 0o600),
		os.WriteFile(at("a.b/one"), []byte("1"), 0o644), os.Link(at("a.b/one"), at("z/two")),
		os.Symlink("a/b", at("link")), unix.Mkfifo(at("fifo"), 0o600))
	must(t, exec.Command("cp", "-a", source.Path, copy.Path).Run())
	return source, copy
}

func TestDigestIsThatOfACopyUntilItsContentChanges(t *testing.T) {
	for name, change := range map[string]func(top string) error{
		"content": func(top string) error { return overwrite(filepath.Join(top, "a/b/data"), readSize+1, []byte("other")) },
		"name":    func(top string) error { return os.Rename(filepath.Join(top, "a/b"), filepath.Join(top, "a/c")) },
		"top":     func(top string) error { return os.Chmod(top, 0o710) },
		"mode":    func(top string) error { return os.Chmod(filepath.Join(top, "z"), 0o755) },
		"link": func(top string) error {
			return errors.Join(os.Remove(filepath.Join(top, "link")), os.Symlink("a/c", filepath.Join(top, "link")))
		},
	} {
		source, copy := twoTrees(t)
		digest := func(tree Tree) uint64 {
			digest, err := Digest(t.Context(), tree)
			must(t, err)
			return digest
		}
		must(t, os.Chtimes(filepath.Join(copy.Path, "a/b/data"), time.Time{}, time.Unix(1, 0)))
		if digest(source) != digest(copy) {
			t.Fatal("a copy has another digest")
		}
		must(t, change(copy.Path))
		if digest(source) == digest(copy) {
			t.Errorf("a change of the %s keeps the digest", name)
		}
	}
}

// keepingTime calls change, and then restores the modification time of a path.
func keepingTime(path string, change func() error) error {
	var s unix.Stat_t
	return errors.Join(unix.Lstat(path, &s), change(),
		unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{s.Atim, s.Mtim}, unix.AT_SYMLINK_NOFOLLOW))
}

func overwrite(path string, at int64, data []byte) error {
	return keepingTime(path, func() error {
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = file.WriteAt(data, at)
		return errors.Join(err, file.Close())
	})
}

// awaitSettled waits until a change at this moment has a settled stamp. It reads the exact clock, because since Linux 6.13 a change
// time can be ahead of Now.
func awaitSettled(t testing.TB) {
	t.Helper()
	changed := unix.NsecToTimespec(time.Now().UnixNano() | 1)
	poll.Require(t, time.Minute, "the stamp settles", poll.True(func() bool { return isSettled(changed) }))
}

func TestEveryKindOfDifferenceIsNamed(t *testing.T) {
	for want, damage := range map[string]func(at func(string) string) error{
		"/a/b/data has other content":              func(at func(string) string) error { return overwrite(at("a/b/data"), readSize+4999, []byte{0}) },
		"/a/b/data has 7 bytes instead of 1053576": func(at func(string) string) error { return os.Truncate(at("a/b/data"), 7) },
		"/a is missing":                            func(at func(string) string) error { return os.RemoveAll(at("a")) },
		"/a/\xff\n is missing":                     func(at func(string) string) error { return os.Remove(at("a/\xff\n")) },
		"/z/two is missing":                        func(at func(string) string) error { return os.Remove(at("z/two")) },
		"/a/b/new is not in the source":            func(at func(string) string) error { return os.MkdirAll(at("a/b/new/deeper"), 0o700) },
		"/zz is not in the source":                 func(at func(string) string) error { return os.Mkdir(at("zz"), 0o700) },
		"/lost+found is not in the source":         func(at func(string) string) error { return os.MkdirAll(at("lost+found/x"), 0o700) },
		"/ has another mode":                       func(at func(string) string) error { return os.Chmod(at(""), 0o711) },
		"/fifo has another modification time":      func(at func(string) string) error { return os.Chtimes(at("fifo"), time.Now(), time.Unix(5, 0)) },
		"/a/b has another type": func(at func(string) string) error {
			return errors.Join(os.RemoveAll(at("a/b")), os.Symlink("/", at("a/b")))
		},
		"/link has another type": func(at func(string) string) error {
			return errors.Join(os.Remove(at("link")), os.MkdirAll(at("link/x"), 0o700))
		},
		"/link has other content": func(at func(string) string) error {
			return keepingTime(at("link"), func() error { return errors.Join(os.Remove(at("link")), os.Symlink("a/c", at("link"))) })
		},
		"/z/two has other hard links": func(at func(string) string) error {
			return errors.Join(os.Remove(at("z/two")), exec.Command("cp", "-a", at("a.b/one"), at("z/two")).Run())
		},
	} {
		t.Run(want, func(t *testing.T) {
			source, copy := twoTrees(t)
			known := new(Known)
			awaitSettled(t)
			requireDifferences(t, compareTrees(t, source, copy, Options{Known: known}))
			must(t, damage(func(name string) string { return filepath.Join(copy.Path, name) }))
			requireDifferences(t, compareTrees(t, source, copy, Options{}), want)
			requireDifferences(t, compareTrees(t, source, copy, Options{Known: known}), want)
			requireDifferences(t, compareTrees(t, source, copy, Options{Live: true}))
		})
	}
}

func TestOwnersAttributesAndDevicesAreCompared(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("changing the owners of files needs root")
	}
	source, copy := twoTrees(t)
	for tree, device := range map[Tree]int{source: 0x103, copy: 0} {
		path := filepath.Join(tree.Path, "null")
		must(t, unix.Mknod(path, unix.S_IFCHR|0o600, device), os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
	}
	requireDifferences(t, compareTrees(t, source, copy, Options{NoDevices: true}))
	must(t, os.Lchown(filepath.Join(copy.Path, "fifo"), 0, 7), unix.Lsetxattr(filepath.Join(source.Path, "link"), "trusted.note", nil, 0),
		unix.Setxattr(filepath.Join(source.Path, "z"), "trusted.note", []byte("1"), 0),
		unix.Setxattr(filepath.Join(copy.Path, "z"), "trusted.note", []byte("2"), 0))
	requireDifferences(t, compareTrees(t, source, copy, Options{}),
		"/fifo has another owner", "/link has other extended attributes", "/null has another device number", "/z has other extended attributes")
}

func TestWhatFileSystemsDoDifferentlyIsNoDifference(t *testing.T) {
	source, copy := twoTrees(t)
	both := func(name string) (string, string) {
		return filepath.Join(source.Path, name), filepath.Join(copy.Path, name)
	}
	sparse, dense := both("a/holes")
	content := append(make([]byte, 3*readSize+5), "end"...)
	must(t, os.WriteFile(sparse, nil, 0o600), overwrite(sparse, 3*readSize+5, []byte("end")), os.WriteFile(dense, content, 0o600),
		os.Chtimes(sparse, time.Now(), time.Unix(9, 5)), os.Chtimes(dense, time.Now(), time.Unix(9, 0)),
		os.Mkdir(filepath.Join(copy.Path, "lost+found"), 0o700), os.Chtimes(filepath.Join(copy.Path, "fifo"), time.Now(), time.Unix(5, 0)))
	requireDifferences(t, compareTrees(t, source, copy, Options{TimedDirectory: "a"}))
	requireDifferences(t, compareTrees(t, copy, source, Options{TimedDirectory: "a"}), "/a/holes has another modification time")

	if !isSameTime(timestamp{1 << 40, 5}, timestamp{math.MaxInt32, 0}) || !isSameTime(timestamp{-1 << 40, 5}, timestamp{math.MinInt32, 0}) {
		t.Error("a time beyond the range of the copy's file system counts as a difference")
	}
}

func TestHugeHolesAreNotRead(t *testing.T) {
	source, copy := Tree{Path: t.TempDir()}, Tree{Path: t.TempDir()}
	for tree, at := range map[Tree]int64{source: 1 << 39, copy: 1<<39 + blockSize} {
		path := filepath.Join(tree.Path, "f")
		must(t, os.WriteFile(path, nil, 0o600), os.Truncate(path, 1<<40), os.Chtimes(path, time.Now(), time.Unix(1, 0)), overwrite(path, at, []byte("x")))
	}
	requireDifferences(t, compareTrees(t, source, copy, Options{}), "/f has other content")
}

func TestOnlyWhatHasChangedIsReadAgain(t *testing.T) {
	source, copy := twoTrees(t)
	options := Options{Known: new(Known)}
	awaitSettled(t)
	if read := compareTrees(t, source, copy, options).Read; read != readSize+5001 {
		t.Errorf("the first comparison has read %d bytes", read)
	}
	must(t, overwrite(filepath.Join(source.Path, "z/two"), 0, []byte("2")))
	result := compareTrees(t, source, copy, options)
	requireDifferences(t, result, "/a.b/one has other content")
	if result.Read != 1 {
		t.Errorf("the second comparison: %+v", result)
	}
}

// The source of the first comparison may be a snapshot with a file's new times and its old content.
func TestFileThatHasChangedNearTheCaptureIsReadAgain(t *testing.T) {
	const size = readSize + 5001
	source, copy := twoTrees(t)
	var old unix.Stat_t
	must(t, unix.Lstat(filepath.Join(source.Path, "a/b/data"), &old))
	written := time.Unix(old.Ctim.Unix())
	awaitSettled(t)
	rereads := func(options Options, asOf time.Time) bool {
		options.Known = new(Known)
		compareAsOf(t, source, copy, options, asOf)
		return compareTrees(t, source, copy, Options{Known: options.Known}).Read >= size-1
	}
	if !rereads(Options{}, written.Add(captureMargin)) {
		t.Error("a file that was written within the margin has become known")
	}
	if !rereads(Options{Unstable: true}, written.Add(time.Hour)) {
		t.Error("a file of an unstable source has become known")
	}
	for ticks := time.Tick(20 * time.Millisecond); Now().Sub(written) <= captureMargin+20*time.Millisecond; {
		<-ticks
	}
	if !rereads(Options{}, time.Time{}) {
		t.Error("the last files that a snapshot of unknown age has got have become known")
	}
	must(t, os.Chmod(filepath.Join(source.Path, "z"), 0o700))
	awaitSettled(t)
	if rereads(Options{}, time.Time{}) || rereads(Options{Live: true}, time.Time{}) {
		t.Error("a file that was written well before the capture is read again")
	}
}

func TestOnlyEntriesThatHaveChangedAreExcused(t *testing.T) {
	source, copy := twoTrees(t)
	at := func(name string) string { return filepath.Join(source.Path, name) }
	must(t, overwrite(filepath.Join(copy.Path, "a/b/data"), 9, []byte("damage")))
	options := Options{ChangesFrom: NextTick()}
	must(t, os.WriteFile(at("z/two"), []byte("2"), 0o644), os.Rename(at("link"), at("a/link")))
	result := compareTrees(t, source, copy, options)
	if requireDifferences(t, result, "/a/b/data has other content"); !result.Excused {
		t.Error("nothing was excused")
	}
}

func TestRepeatedInspectionIsRefused(t *testing.T) {
	tree, _ := twoTrees(t)
	inspect := `{"op":"inspect","items":[{"position":1}]}`
	if err := Serve(t.Context(), scripted([]byte(`{"op":"list"}`+inspect+inspect)), tree); !errors.Is(err, ErrProtocol) {
		t.Errorf("Serve has returned %v", err)
	}
}

func TestStoreThroughAMappingIsNoticed(t *testing.T) {
	source, copy := twoTrees(t)
	path := filepath.Join(source.Path, "a.b/one")
	var s unix.Statfs_t
	if must(t, unix.Statfs(path, &s)); s.Type == unix.TMPFS_MAGIC {
		t.Skip("tmpfs has no writeback")
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer file.Close()
	mapped, err := unix.Mmap(int(file.Fd()), 0, 1, unix.PROT_WRITE|unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(mapped)) }()
	mapped[0] = '1' // the page is writable from now on
	awaitSettled(t)
	known, untimed := new(Known), "none"
	compareTrees(t, source, copy, Options{Known: known, Live: true, TimedDirectory: untimed})
	mapped[0] = '2'
	requireDifferences(t, compareTrees(t, source, copy, Options{Known: known, TimedDirectory: untimed}), "/a.b/one has other content")
}

func TestTreesBeyondABatchAndBeyondPathMax(t *testing.T) {
	source, copy := Tree{Path: t.TempDir()}, Tree{Path: t.TempDir(), Fresh: true}
	for tree, text := range map[Tree]string{source: "a", copy: "b"} {
		dir, err := os.OpenRoot(tree.Path)
		must(t, err)
		for n := range batchSize + 1 {
			must(t, dir.Mkdir(fmt.Sprintf("%05d", n), 0o700))
		}
		for range 50 {
			name := strings.Repeat("d", 100)
			must(t, dir.Mkdir(name, 0o700))
			next, err := dir.OpenRoot(name)
			must(t, err, dir.Close())
			dir = next
		}
		must(t, dir.WriteFile("f", []byte(text), 0o600), dir.Chtimes("f", time.Now(), time.Unix(1, 0)), dir.Close())
	}
	deepest := strings.Repeat("/"+strings.Repeat("d", 100), 50) + "/f has other content"
	requireDifferences(t, compareTrees(t, source, copy, Options{}), deepest)
	must(t, os.Remove(filepath.Join(copy.Path, fmt.Sprintf("%05d", batchSize-1))))
	requireDifferences(t, compareTrees(t, source, copy, Options{}), "/04095 is missing", deepest)
	if found := compareTrees(t, source, Tree{Path: t.TempDir()}, Options{}).Differences; len(found) != MaxDifferences {
		t.Errorf("an empty copy has %d differences", len(found))
	}
}

func TestImageMayGrowButNotDiffer(t *testing.T) {
	source, copy := Tree{Path: filepath.Join(t.TempDir(), "a"), Image: true}, Tree{Path: filepath.Join(t.TempDir(), "b"), Image: true}
	must(t, os.WriteFile(source.Path, randomBytes(5000), 0o600), os.WriteFile(copy.Path, randomBytes(9000), 0o644))
	requireDifferences(t, compareTrees(t, source, copy, Options{}))
	requireDifferences(t, compareTrees(t, copy, source, Options{}), "/ has 5000 bytes instead of 9000")
	must(t, overwrite(copy.Path, 4999, []byte{0}))
	requireDifferences(t, compareTrees(t, source, copy, Options{}), "/ has other content")
}

// The model maps each block to its place, or to 0 for a hole.
func TestMovedPartsCoverExactlyTheMovedBlocks(t *testing.T) {
	const blocks = 40
	layout := func(random *rand.Rand) (places [blocks]int64, extents []extent) {
		for at := 0; at < blocks; {
			length, shift := min(1+random.IntN(6), blocks-at), random.Int64N(3)*100
			if shift != 0 {
				extents = append(extents, extent{logical: int64(at) * blockSize, physical: (int64(at) + shift) * blockSize, length: int64(length) * blockSize})
			}
			for end := at + length; at < end; at++ {
				places[at] = shift
			}
		}
		return places, extents
	}
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		before, a := layout(random)
		after, b := layout(random)
		parts := union(blocks*blockSize, movedParts(a, b))
		for n := range int64(blocks) {
			covered := slices.ContainsFunc(parts, func(s span) bool { return s.From <= n*blockSize && n*blockSize < s.To })
			if covered != (before[n] != after[n]) {
				t.Fatalf("seed %d, block %d: %v and %v give %v", seed, n, before, after, parts)
			}
		}
	}
}

func TestTooManyPartsAreJoined(t *testing.T) {
	var parts []span
	for n := range int64(2 * maxSpans) {
		at := n/2*100*blockSize + n%2*2*blockSize
		parts = append(parts, span{at, at + 1})
	}
	joined := union(math.MaxInt64, parts)
	if len(joined) != maxSpans || joined[1] != (span{100 * blockSize, 102*blockSize + 1}) {
		t.Errorf("%d parts, the second is %v", len(joined), joined[1])
	}
}

// scripted answers with the messages of a hostile end.
func scripted(messages []byte) Conn {
	return jsonConn{json.NewEncoder(io.Discard), json.NewDecoder(strings.NewReader(string(messages)))}
}

func FuzzOtherEnd(f *testing.F) {
	tree := Tree{Path: f.TempDir()}
	must(f, os.MkdirAll(filepath.Join(tree.Path, "a/b"), 0o700), os.WriteFile(filepath.Join(tree.Path, "a/f"), []byte("x"), 0o600))
	s := &server{walker: newWalker(tree)}
	answer, err := s.list()
	must(f, err)
	f.Add(answer.Listing, []byte(`{"findings":[{},{},{},{}]}`))
	f.Add([]byte{}, []byte(`{"op":"list"}{"op":"parts","items":[{"position":3}]}{"op":"inspect","items":[{"position":3,"parts":[{"from":-9,"to":99}]}]}`))
	f.Fuzz(func(t *testing.T, listing, messages []byte) {
		first, err := json.Marshal(response{Listing: listing})
		must(t, err)
		result, _ := Run(context.Background(), scripted(append(first, messages...)), tree, Options{Known: new(Known)})
		if len(result.Differences) > MaxDifferences {
			t.Errorf("%d differences", len(result.Differences))
		}
		_ = Serve(context.Background(), scripted(messages), tree)
	})
}
