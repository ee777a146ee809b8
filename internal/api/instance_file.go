package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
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
)

// The types of files in the protocol.
const (
	typeFile      = "file"
	typeDirectory = "directory"
	typeSymlink   = "symlink"
)

// maxLink is the length of the longest target that a link can have, in bytes.
const maxLink = 4096

// openFile returns the files of an instance and the path that a call is about. The caller must close what it gets. The
// files are closed earlier if ctx ends.
func (s *Server) openFile(ctx context.Context, c *call, i *state.Instance) (files *sftp.Client, where string, done func(), err error) {
	if where = c.param("path"); where == "" {
		return nil, "", nil, api.Errorf(api.BadRequest, "Missing path argument")
	}
	conn, err := s.cfg.Instances.Files.Open(ctx, i)
	if err != nil {
		return nil, "", nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	done = func() { stop(); conn.Close() }
	if files, err = sftp.NewClientPipe(conn, conn); err != nil {
		done()
		return nil, "", nil, fmt.Errorf("open the files of %s: %w", i.Name, err)
	}
	return files, path.Clean("/" + where), done, nil
}

// notFound turns the error about a missing file into a refusal.
func notFound(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "Not Found").WithHint("there is no such path in the instance")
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

// fileHeader says what a file is.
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

// fileGet sends a file, the names in a folder, or where a link leads to: GET /1.0/instances/NAME/files?path=.
func (s *Server) fileGet(c *call, _ *raftstore.View, i *state.Instance) (rep reply, err error) {
	files, where, done, err := s.openFile(c.Context(), c, i)
	if err != nil {
		return reply{}, err
	}
	defer func() {
		if rep.serve == nil {
			done()
		}
	}()
	info, err := files.Lstat(where)
	if err != nil {
		return reply{}, notFound(err)
	}
	header := fileHeader(info)
	var content io.ReadSeeker
	switch fileType(info.Mode()) {
	case typeDirectory:
		entries, err := files.ReadDir(where)
		names := make([]string, len(entries))
		for n, entry := range entries {
			names[n] = entry.Name()
		}
		if err != nil {
			return reply{}, notFound(err)
		}
		slices.Sort(names)
		s.tell(c, i, "file-retrieved", map[string]any{"path": where})
		return reply{metadata: names, header: header}, nil
	case typeSymlink:
		target, err := files.ReadLink(where)
		if err != nil {
			return reply{}, notFound(err)
		}
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(where), target)
		}
		content = strings.NewReader(target)
	case typeFile:
		file, err := files.Open(where)
		if err != nil {
			return reply{}, notFound(err)
		}
		content = file
	default:
		return reply{}, api.Errorf(api.BadRequest, "%s is neither a file nor a directory nor a link", where)
	}
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Content-Disposition", mime.FormatMediaType("inline", map[string]string{"filename": path.Base(where)}))
	return s.longAnswer(c, func(w http.ResponseWriter, r *http.Request) error {
		defer done()
		defer context.AfterFunc(r.Context(), done)()
		for key, values := range header {
			w.Header()[key] = values
		}
		http.ServeContent(w, r, "", info.ModTime(), content)
		if r.Method == http.MethodGet && r.Context().Err() == nil {
			s.tell(c, i, "file-retrieved", map[string]any{"path": where})
		}
		return context.Cause(r.Context())
	}), nil
}

// newFile is what the headers of a request say about a file.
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

// filePost writes a file, or makes a folder or a link: POST /1.0/instances/NAME/files?path=. What is there already keeps
// its owner and mode.
func (s *Server) filePost(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	wanted, err := readNewFile(c.Header)
	if err != nil {
		return reply{}, err
	}
	ctx, cancel := s.untilClosed(c.Context())
	defer cancel()
	ctx, distrust := s.whileTrusted(ctx, &c.caller)
	defer distrust()
	files, where, done, err := s.openFile(ctx, c, i)
	if err != nil {
		return reply{}, err
	}
	defer done()
	err = wanted.write(files, where, c.Body)
	if err = cmp.Or(context.Cause(ctx), err); err == nil {
		s.tell(c, i, "file-pushed", map[string]any{"path": where})
	}
	return empty, notFound(err)
}

func (f newFile) write(files *sftp.Client, where string, body io.Reader) error {
	there, err := files.Stat(where)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	switch {
	case f.kind == typeSymlink:
		target, err := io.ReadAll(io.LimitReader(body, maxLink))
		if err != nil {
			return err
		}
		if now, err := files.ReadLink(where); err == nil && now == string(target) {
			return nil
		}
		return files.Symlink(string(target), where)
	case f.kind == typeDirectory && there != nil && there.IsDir():
		return nil
	case f.kind == typeDirectory:
		if err := files.Mkdir(where); err != nil {
			return err
		}
		return f.own(files, where, 0o755)
	case there != nil && !there.Mode().IsRegular():
		return api.Errorf(api.BadRequest, "%s is not a file", where)
	}
	return f.fill(files, where, body, there == nil)
}

// own gives a new file its owner and its mode, which is usual if the client has named none.
func (f newFile) own(files *sftp.Client, where string, usual fs.FileMode) error {
	if f.mode >= 0 {
		usual = fs.FileMode(f.mode) & fs.ModePerm
	}
	return errors.Join(files.Chown(where, f.uid, f.gid), files.Chmod(where, usual))
}

func (f newFile) fill(files *sftp.Client, where string, body io.Reader, isNew bool) error {
	flags := os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	if f.append {
		flags = os.O_WRONLY
	}
	file, err := files.OpenFile(where, flags)
	if err != nil {
		return err
	}
	switch {
	case f.append:
		_, err = file.Seek(0, io.SeekEnd)
	case isNew: // before there is anything that others could read
		err = f.own(files, where, 0o644)
	}
	if err == nil {
		_, err = file.ReadFromWithConcurrency(body, 0)
	}
	return errors.Join(err, file.Close())
}

// fileDelete deletes a file, or a folder, which must be empty unless the client says otherwise: DELETE
// /1.0/instances/NAME/files?path=.
func (s *Server) fileDelete(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	files, where, done, err := s.openFile(c.Context(), c, i)
	if err != nil {
		return reply{}, err
	}
	defer done()
	remove := files.Remove
	if force, _ := api.ParseBool(c.Header.Get("X-Incus-Force")); force {
		remove = files.RemoveAll
	}
	if err := remove(where); err != nil {
		return reply{}, notFound(err)
	}
	s.tell(c, i, "file-deleted", map[string]any{"path": where})
	return empty, nil
}
