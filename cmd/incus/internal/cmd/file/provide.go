package file

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/pkg/sftp"

	"incusd/client"
)

// A Session gives other commands access to the files of an instance or a custom volume.
type Session struct{ files *sftp.Client }

// OpenInstance opens the files of an instance.
func OpenInstance(ctx context.Context, c *client.Client, name string) (Session, error) {
	return newSession(c.Files(ctx, name))
}

// OpenVolume opens the files of a custom volume.
func OpenVolume(ctx context.Context, c *client.Client, pool, name string) (Session, error) {
	return newSession(c.StorageVolumeFiles(ctx, pool, name))
}

func newSession(conn io.ReadWriteCloser, err error) (Session, error) {
	if err != nil {
		return Session{}, err
	}
	files, err := sftp.NewClientPipe(conn, conn)
	if err != nil {
		conn.Close()
	}
	return Session{files}, err
}

// Close ends the session. All writes have been synced before.
func (s Session) Close() { s.files.Close() }

// Stat describes a file, and follows symbolic links.
func (s Session) Stat(name string) (os.FileInfo, error) { return statRemote(s.files, name, true) }

// Resolve returns an absolute path without its symbolic links. The file need not exist.
func (s Session) Resolve(name string) (string, error) {
	const maxLinks = 40 // as in Linux
	resolved, rest := "/", name
	for links := 0; rest != ""; {
		var element string
		element, rest, _ = strings.Cut(rest, "/")
		next := path.Join(resolved, element)
		info, err := s.files.Lstat(next)
		if err != nil && !os.IsNotExist(err) {
			return "", withPath(next, err)
		}
		if err != nil || info.Mode()&fs.ModeSymlink == 0 {
			resolved = next
			continue
		}
		links++
		if links > maxLinks {
			return "", fmt.Errorf("%s: too many levels of symbolic links", name)
		}
		target, err := s.files.ReadLink(next)
		if err != nil {
			return "", withPath(next, err)
		}
		if path.IsAbs(target) {
			resolved = "/"
		}
		rest = target + "/" + rest
	}
	return resolved, nil
}

// Provide copies a local file or directory to target. The copies belong to root, and every user can read them.
func (s Session) Provide(source, target string) error {
	source, err := filepath.EvalSymlinks(source)
	if err != nil {
		return err
	}
	return filepath.WalkDir(source, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		relative, _ := filepath.Rel(source, name) // name is beneath source
		if entry.IsDir() {
			return mkdirAll(s.files, path.Join(target, relative), keepAttrs)
		}
		return s.provideFile(name, path.Join(target, relative))
	})
}

func (s Session) provideFile(source, target string) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return unsupportedTypeError(source)
	}
	from, err := os.Open(source)
	if err != nil {
		return err
	}
	defer from.Close()
	o := attrs{mode: 0o644}
	if info.Mode()&0o100 != 0 {
		o.mode = 0o755
	}
	return s.write(target, from, o)
}

func (s Session) write(name string, from io.Reader, o attrs) error {
	if err := mkdirAll(s.files, path.Dir(name), keepAttrs); err != nil {
		return err
	}
	return writeFile(s.files, name, from, o)
}
