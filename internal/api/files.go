package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"mime"
	"net/http"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/pkg/sftp"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// The protocol's file types.
const (
	typeFile      = "file"
	typeDirectory = "directory"
	typeSymlink   = "symlink"
)

// maxLink is the maximum length of a symbolic link's target, in bytes.
const maxLink = 4096

// A fileTree is the file system of an instance or a custom volume.
type fileTree struct {
	name string
	open func(ctx context.Context) (io.ReadWriteCloser, error)
	// emitEvent emits a lifecycle event, such as "file-pushed".
	emitEvent func(what string, context map[string]any)
}

// A fileHandler handles a request for the files of an instance or a custom volume of this member.
type fileHandler func(*Server, *call, fileTree) (reply, error)

// instanceFiles runs a handler on the member that owns the instance.
func instanceFiles(handle fileHandler) handler {
	return confirmed(streamToOwner(quorumOrLocal(func(s *Server, c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
		rep, err := handle(s, c, fileTree{
			name:      i.Name,
			open:      func(ctx context.Context) (io.ReadWriteCloser, error) { return s.cfg.Instances.Files.Open(ctx, i) },
			emitEvent: func(what string, context map[string]any) { s.emitInstanceEvent(c, i, what, context) },
		})
		return rep, instances.FileRefusal(err)
	})))
}

// volumeFiles runs a handler on the member that holds the custom volume.
func volumeFiles(handle fileHandler) handler {
	return confirmed(streamToHome(func(s *Server, c *call, view *raftstore.View, row *state.Entity) (reply, error) {
		if onlyReads := (c.Method == http.MethodGet || c.Method == http.MethodHead) && path.Base(c.URL.Path) == "files"; !onlyReads {
			if err := c.writeVolume(view.View, row.ID); err != nil {
				return reply{}, err
			}
		}
		return handle(s, c, fileTree{
			name:      row.Name,
			open:      func(ctx context.Context) (io.ReadWriteCloser, error) { return s.cfg.Volumes.Files(ctx, row.ID) },
			emitEvent: func(what string, context map[string]any) { s.emitVolumeEvent(c, row, what, context) },
		})
	}))
}

// openFile opens an SFTP session, and returns it with the requested path. The caller must close it. It
// is closed earlier if ctx ends.
func (s *Server) openFile(ctx context.Context, c *call, tree fileTree) (files fileSession, filePath string, done func(), err error) {
	filePath = c.param("path")
	if filePath == "" {
		return files, "", nil, api.Errorf(api.BadRequest, "Missing path argument")
	}
	conn, err := tree.open(ctx)
	if err != nil {
		return files, "", nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	done = func() { stop(); conn.Close() }
	files.replies = &limitedReplies{Reader: conn}
	if files.Client, err = sftp.NewClientPipe(files.replies, conn); err != nil {
		done()
		return files, "", nil, fmt.Errorf("open the files of %s: %w", tree.name, err)
	}
	return files, path.Clean("/" + filePath), done, nil
}

// notFound converts the error for a missing file into an API error.
func notFound(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "Not Found").WithHint("the path does not exist")
	}
	return err
}

// fileType returns the type of a file in the protocol; "" if it has none.
func fileType(mode fs.FileMode) string {
	switch {
	case mode.IsRegular():
		return typeFile
	case mode.IsDir():
		return typeDirectory
	case mode&fs.ModeSymlink != 0:
		return typeSymlink
	}
	return ""
}

// fileHeader returns the response headers that describe a file.
func fileHeader(info fs.FileInfo) http.Header {
	h := http.Header{}
	if stat, ok := info.Sys().(*sftp.FileStat); ok {
		h.Set("X-Incus-Uid", strconv.Itoa(int(stat.UID)))
		h.Set("X-Incus-Gid", strconv.Itoa(int(stat.GID)))
	}
	h.Set("X-Incus-Mode", fmt.Sprintf("%04o", info.Mode().Perm()))
	h.Set("X-Incus-Modified", info.ModTime().UTC().String())
	h.Set("X-Incus-Type", fileType(info.Mode()))
	return h
}

// fileGet sends a file, a directory listing or a link's target: GET …/files?path=.
func (s *Server) fileGet(c *call, tree fileTree) (rep reply, err error) {
	files, filePath, done, err := s.openFile(c.Context(), c, tree)
	if err != nil {
		return reply{}, err
	}
	defer func() {
		if rep.serve == nil {
			done()
		}
	}()
	info, err := files.Lstat(filePath)
	if err != nil {
		return reply{}, notFound(err)
	}
	header := fileHeader(info)
	var content io.ReadSeeker
	switch fileType(info.Mode()) {
	case typeDirectory:
		release, err := s.awaitPlace(c.Context(), s.limits.listings, cmp.Or(c.param("project"), defaultName), nil)
		if err != nil {
			return reply{}, err
		}
		defer release()
		names, err := files.list(c.Context(), filePath, MaxListing)
		if err != nil {
			return reply{}, err
		}
		tree.emitEvent("file-retrieved", map[string]any{"path": filePath})
		return reply{metadata: names, header: header}, nil
	case typeSymlink:
		target, err := files.ReadLink(filePath)
		if err != nil {
			return reply{}, notFound(err)
		}
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(filePath), target)
		}
		content = strings.NewReader(target)
	case typeFile:
		file, err := files.Open(filePath)
		if err != nil {
			return reply{}, notFound(err)
		}
		content = file
	default:
		return reply{}, api.Errorf(api.BadRequest, "%s is not a regular file, directory or symbolic link", filePath)
	}
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Content-Disposition", mime.FormatMediaType("inline", map[string]string{"filename": path.Base(filePath)}))
	return s.longAnswer(c, func(w http.ResponseWriter, r *http.Request) error {
		defer done()
		defer context.AfterFunc(r.Context(), done)()
		maps.Copy(w.Header(), header)
		http.ServeContent(w, r, "", info.ModTime(), content)
		if r.Method == http.MethodGet && r.Context().Err() == nil {
			tree.emitEvent("file-retrieved", map[string]any{"path": filePath})
		}
		return context.Cause(r.Context())
	}), nil
}

// newFile holds the file attributes from the headers of a request.
type newFile struct {
	kind     string
	append   bool
	uid, gid int
	mode     int // -1: the usual one
}

func readNewFile(h http.Header) (newFile, error) {
	f := newFile{kind: cmp.Or(h.Get("X-Incus-Type"), typeFile), mode: -1}
	switch write := h.Get("X-Incus-Write"); write {
	case "", "overwrite":
	case "append":
		f.append = true
	default:
		return f, api.Errorf(api.BadRequest, "Bad file write mode: %s", write)
	}
	if !slices.Contains([]string{typeFile, typeDirectory, typeSymlink}, f.kind) {
		return f, api.Errorf(api.BadRequest, "Bad file type: %s", f.kind)
	}
	for key, to := range map[string]*int{"X-Incus-Uid": &f.uid, "X-Incus-Gid": &f.gid, "X-Incus-Mode": &f.mode} {
		if text := h.Get(key); text != "" {
			n, err := strconv.ParseUint(text, 0, 31) // with a leading zero it is octal
			if err != nil {
				return f, api.Errorf(api.BadRequest, "%s: %q is not a number", key, text)
			}
			*to = int(n)
		}
	}
	return f, nil
}

// filePost writes a file, or creates a directory or a symbolic link: POST …/files?path=. An existing
// file keeps its owner and mode.
func (s *Server) filePost(c *call, tree fileTree) (reply, error) {
	wanted, err := readNewFile(c.Header)
	if err != nil {
		return reply{}, err
	}
	ctx, cancel := s.untilClosed(c.Context())
	defer cancel()
	ctx, distrust := s.whileTrusted(ctx, &c.caller)
	defer distrust()
	files, filePath, done, err := s.openFile(ctx, c, tree)
	if err != nil {
		return reply{}, err
	}
	defer done()
	err = wanted.write(files, filePath, c.Body)
	if err = cmp.Or(context.Cause(ctx), err); err == nil {
		tree.emitEvent("file-pushed", map[string]any{"path": filePath})
	}
	return empty, notFound(err)
}

func (f newFile) write(files fileSession, filePath string, body io.Reader) error {
	there, err := files.Stat(filePath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	switch {
	case f.kind == typeSymlink:
		target, err := io.ReadAll(io.LimitReader(body, maxLink))
		if err != nil {
			return err
		}
		if now, err := files.ReadLink(filePath); err == nil && now == string(target) {
			return nil
		}
		return files.Symlink(string(target), filePath)
	case f.kind == typeDirectory && there != nil && there.IsDir():
		return nil
	case f.kind == typeDirectory:
		if err := files.Mkdir(filePath); err != nil {
			return err
		}
		return f.setAttributes(files, filePath, 0o755)
	case there != nil && !there.Mode().IsRegular():
		return api.Errorf(api.BadRequest, "%s is not a file", filePath)
	}
	return f.fill(files, filePath, body, there == nil)
}

// setAttributes sets the owner and mode of a new file. The mode is defaultMode unless the client has specified one.
func (f newFile) setAttributes(files fileSession, filePath string, defaultMode fs.FileMode) error {
	if f.mode >= 0 {
		defaultMode = fs.FileMode(f.mode) & fs.ModePerm
	}
	return errors.Join(files.Chown(filePath, f.uid, f.gid), files.Chmod(filePath, defaultMode))
}

func (f newFile) fill(files fileSession, filePath string, body io.Reader, isNew bool) error {
	flags := os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	if f.append {
		flags = os.O_WRONLY
	}
	file, err := files.OpenFile(filePath, flags)
	if err != nil {
		return err
	}
	switch {
	case f.append:
		_, err = file.Seek(0, io.SeekEnd)
	case isNew: // before there is anything that others could read
		err = f.setAttributes(files, filePath, 0o644)
	}
	if err == nil {
		_, err = file.ReadFromWithConcurrency(body, 0)
	}
	if _, syncs := files.HasExtension("fsync@openssh.com"); syncs && err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// fileDelete deletes a file, or a directory, which must be empty unless the request is forced: DELETE
// …/files?path=.
func (s *Server) fileDelete(c *call, tree fileTree) (reply, error) {
	files, filePath, done, err := s.openFile(c.Context(), c, tree)
	if err != nil {
		return reply{}, err
	}
	defer done()
	remove := files.Remove
	if force, _ := api.ParseBool(c.Header.Get("X-Incus-Force")); force {
		remove = files.RemoveAll
	}
	if err := remove(filePath); errors.Is(err, fs.ErrNotExist) {
		return reply{}, api.Errorf(api.NotFound, "remove %s: file does not exist", filePath)
	} else if err != nil {
		return reply{}, err
	}
	tree.emitEvent("file-deleted", map[string]any{"path": filePath})
	return empty, nil
}
