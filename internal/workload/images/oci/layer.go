package oci

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/opencontainers/umoci/oci/layer"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/compression"
	"incusd/internal/base/wait"
	"incusd/internal/host/archive"
)

const (
	// MaxSize limits the decompressed layers of an image together, in bytes.
	MaxSize int64 = 64 << 30
	// MaxEntries limits the entries of all layers together. A long path counts once for each pathUnit bytes.
	MaxEntries = 1_000_000
	pathUnit   = 128
	// whiteout is the prefix of an entry that deletes a file of the lower layers.
	whiteout = ".wh."
	// aufsPrefix begins the names of aufs's own directories, which old versions of Docker have left at the top of layers. Hard links
	// may refer to their files, so these are in aufsStaging until the layer is complete.
	aufsPrefix  = "/.wh..wh."
	aufsStaging = "/.aufs-metadata"
	opaqueRoot  = aufsPrefix + ".opq"
)

// A RootFS is a directory to which the layers of an image are applied. It is not safe for concurrent use.
type RootFS struct {
	dir     string
	limit   int64
	reserve func(n int64) error
	payer   allowance.Payer
	// written is the size of the entries so far, and read that of the tar streams. They differ by holes and by headers.
	written, read int64
	entries       int
	// times has the modification time that the layers give each directory, by the pathKey of its resolved path.
	times map[[16]byte]time.Time
	// inLayer has the entries of the current layer, and the directories of its files, by the same key.
	inLayer map[[16]byte]bool
	// extractor has created the last of the extracted entries.
	extractor *layer.TarExtractor
	extracted int
	// hasUnmappedOwner says that an entry had an ID outside the default ID map.
	hasUnmappedOwner bool
}

// NewRootFS creates the directory of a root file system. Only root may have access to its parent, since layers have setuid files.
// The layers may take limit bytes, at most MaxSize. reserve is called before n bytes are written, and may refuse them. payer
// provides the memory of the decompressors.
func NewRootFS(dir string, limit int64, reserve func(n int64) error, payer allowance.Payer) (*RootFS, error) {
	r := &RootFS{dir: filepath.Clean(dir), limit: min(limit, MaxSize), reserve: reserve, payer: payer, times: map[[16]byte]time.Time{}}
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		return nil, err
	}
	return r, r.extract(impliedDirectory("/"), nil)
}

// impliedDirectory returns the header of a directory that has no entry in the layer.
func impliedDirectory(name string) *tar.Header {
	return &tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: 0o755, ModTime: time.Unix(0, 0)}
}

// Apply applies the next layer, whose file is blob. After an error, the directory is unusable.
func (r *RootFS) Apply(ctx context.Context, l Layer, blob io.Reader) error {
	err := r.apply(ctx, l, blob)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil, archive.IsFull(err), errors.As(err, new(*api.Error)):
		return err
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("it is truncated")
	}
	return api.Errorf(api.BadRequest, "Cannot unpack the layer sha256:%.12s: %.500v", l.SHA256, err).
		WithHint("the image is corrupt or malicious; use another one, or build it again")
}

func (r *RootFS) apply(ctx context.Context, l Layer, blob io.Reader) error {
	decompressed, err := decompress(ctx, r.payer, blob)
	if err != nil {
		return err
	}
	defer decompressed.Close()
	r.inLayer = map[[16]byte]bool{}
	sum := sha256.New()
	stream := io.TeeReader(boundedStream{wait.Reader(ctx, decompressed), r}, sum)
	entries := tar.NewReader(stream)
	for {
		head, err := entries.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := r.add(head, wait.Reader(ctx, entries)); err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, stream); err != nil {
		return err
	}
	if got := fmt.Sprintf("sha256:%x", sum.Sum(nil)); got != l.diffID {
		return fmt.Errorf("its content has the digest %s instead of %s", got, l.diffID)
	}
	return os.RemoveAll(filepath.Join(r.dir, aufsStaging))
}

// stagedName returns the clean, absolute path at which an entry is created.
func stagedName(name string) string {
	name = path.Clean("/" + name)
	if rest, ok := strings.CutPrefix(name, aufsPrefix); ok && name != opaqueRoot {
		return aufsStaging + "/aufs." + rest
	}
	return name
}

// decompress reads the formats that layers may have: gzip, zstd and none.
func decompress(ctx context.Context, payer allowance.Payer, blob io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReaderSize(blob, 1<<20)
	head, _ := in.Peek(compression.HeadLength) // the next read reports a failure
	if f, _ := compression.Detect(head); f.Extension == ".tar.gz" || f.Extension == ".tar.zst" {
		return f.Open(ctx, payer, in)
	}
	return io.NopCloser(in), nil
}

// A boundedStream fails when the decompressed layers exceed the limit.
type boundedStream struct {
	io.Reader
	root *RootFS
}

func (s boundedStream) Read(p []byte) (int, error) {
	if s.root.read > s.root.limit {
		return 0, ExpansionError(s.root.limit)
	}
	n, err := s.Reader.Read(p)
	s.root.read += int64(n)
	return n, err
}

// ExpansionError returns the error for layers that expand to more than limit bytes.
func ExpansionError(limit int64) error {
	if limit < MaxSize {
		return api.Errorf(api.ProjectLimit, "The layers of the image expand to more than the %d bytes that the disk quota allows", limit)
	}
	return api.Errorf(api.TooLarge, "The layers of the image expand to more than %d GiB", MaxSize>>30).WithHint("use a smaller image")
}

// spend accounts for an entry that is about to be created.
func (r *RootFS) spend(name string, size int64) error {
	r.entries += 1 + len(name)/pathUnit
	if r.entries > MaxEntries {
		return api.Errorf(api.TooLarge, "The layers of the image have more than %d entries", MaxEntries).WithHint("use a smaller image")
	}
	if size > r.limit-r.written-archive.EntryCost {
		return ExpansionError(r.limit)
	}
	r.written += archive.EntryCost + size
	return r.reserve(archive.EntryCost + size)
}

// escapes reports whether an entry names something outside the root. umoci would move such a file into the root, and a
// whiteout of ".." would delete a parent.
func escapes(head *tar.Header) bool {
	climbs := func(name string) bool { return slices.Contains(strings.Split(name, "/"), "..") }
	deleted, isWhiteout := strings.CutPrefix(path.Base(path.Clean(head.Name)), whiteout)
	return climbs(head.Name) || head.Typeflag == tar.TypeLink && climbs(head.Linkname) ||
		isWhiteout && (deleted == "" || deleted == "." || deleted == "..")
}

// add applies one entry of a layer. Symbolic links in its path are resolved within the root, as in the container.
func (r *RootFS) add(head *tar.Header, content io.Reader) error {
	if escapes(head) {
		return fmt.Errorf("the entry %.200q leads outside its root", head.Name)
	}
	name := stagedName(head.Name)
	if head.Typeflag == tar.TypeLink {
		head.Linkname = stagedName(head.Linkname)
	}
	parent, err := r.resolve(path.Dir(name))
	if err != nil {
		return entryError(name, err)
	}
	head.Name = path.Join(parent, path.Base(name))
	if err := r.spend(head.Name, max(head.Size, 0)); err != nil {
		return err
	}
	isDevice := head.Typeflag == tar.TypeChar || head.Typeflag == tar.TypeBlock
	if isDevice || head.Typeflag == tar.TypeXGlobalHeader || strings.HasPrefix(head.Name, "/dev/") {
		return nil // the server fills /dev when the container starts
	}
	if head.Name == "/" && head.Typeflag == tar.TypeDir {
		return nil // as in containerd: the mode of a build directory, such as 0700, would lock out all users but root
	}
	if strings.HasPrefix(path.Base(name), whiteout) {
		if parent != path.Dir(name) {
			return nil // as on overlayfs, a whiteout below a symbolic link hides nothing at the link's target
		}
		return entryError(head.Name, r.applyWhiteout(head.Name))
	}
	if err := r.createParents(parent); err != nil {
		return err
	}
	for at := head.Name; !r.inLayer[pathKey(at)]; at = path.Dir(at) {
		r.inLayer[pathKey(at)] = true
	}
	return r.extract(head, content)
}

// resolve returns a path of the image without symbolic links. It begins with a slash.
func (r *RootFS) resolve(name string) (string, error) {
	resolved, err := securejoin.SecureJoin(r.dir, name)
	return path.Clean("/" + strings.TrimPrefix(resolved, r.dir)), err
}

// createParents creates the missing directories of a resolved path. umoci would give them the current time, and a mode that
// depends on the umask.
func (r *RootFS) createParents(dir string) error {
	if info, err := os.Lstat(filepath.Join(r.dir, dir)); err == nil && info.IsDir() || dir == "/" {
		return nil
	}
	if strings.HasPrefix(path.Base(dir), whiteout) || strings.Count(dir, "/") >= archive.MaxDepth {
		return fmt.Errorf("the directory %.200q is a whiteout, or is nested too deeply", dir)
	}
	if err := r.createParents(path.Dir(dir)); err != nil {
		return err
	}
	if err := r.spend(dir, 0); err != nil {
		return err
	}
	return r.extract(impliedDirectory(dir), nil)
}

// extract passes an entry with a resolved path to umoci.
func (r *RootFS) extract(head *tar.Header, content io.Reader) error {
	head.Mode &= 0o7777
	if max(uint32(head.Uid), uint32(head.Gid)) >= firstUnmappedID {
		r.hasUnmappedOwner = true
	}
	if head.ModTime.IsZero() {
		head.ModTime = time.Unix(0, 0)
	}
	switch head.Typeflag {
	case tar.TypeGNUSparse:
		head.Typeflag = tar.TypeReg
	case tar.TypeDir:
		r.times[pathKey(head.Name)] = head.ModTime
	}
	// umoci ignores these attributes of the builder's host too, but logs a line for each file.
	//lint:ignore SA1019 umoci reads this field
	attributes := head.Xattrs
	delete(attributes, "security.selinux")
	delete(attributes, "system.nfs4_acl")
	if r.extracted%1000 == 0 { // an extractor keeps the path of each entry
		r.extractor = layer.NewTarExtractor(nil)
	}
	r.extracted++
	return entryError(head.Name, r.extractor.UnpackEntry(r.dir, head, content))
}

// entryError names the entry instead of the paths of the host.
func entryError(name string, err error) error {
	if err == nil {
		return nil
	}
	if known, ok := errors.AsType[*api.Error](err); ok {
		return known
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	return fmt.Errorf("entry %.200q: %w", name, err)
}

// pathKey stands for a path in a map, and takes less memory.
func pathKey(name string) [16]byte {
	sum := sha256.Sum256([]byte(name))
	return [16]byte(sum[:])
}

// restoreTimes gives the directories the times of their entries, which deleting a file may have changed.
func (r *RootFS) restoreTimes() error {
	return r.walk("/", true, func(name string, isDir bool) (bool, error) {
		if !isDir {
			return false, nil
		}
		modified := r.times[pathKey(name)]
		return true, os.Chtimes(filepath.Join(r.dir, name), modified, modified)
	})
}

// readFile returns a regular file of the image, or nothing if it has none.
func (r *RootFS) readFile(name string) ([]byte, error) {
	resolved, err := r.resolve(name)
	if err != nil {
		return nil, entryError(name, err)
	}
	at := filepath.Join(r.dir, resolved)
	info, err := os.Lstat(at)
	switch {
	case securejoin.IsNotExist(err):
		return nil, nil
	case err != nil:
		return nil, entryError(name, err)
	case !info.Mode().IsRegular() || info.Size() > MaxManifest:
		return nil, fmt.Errorf("%s is not a regular file of at most %d MiB", name, MaxManifest>>20)
	}
	return os.ReadFile(at)
}
