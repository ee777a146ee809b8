package restictest

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"incusd/internal/base/durable/reserve"
	"incusd/internal/host/restic"
)

// A tree has the entries of a snapshot by path. Its top is ".".
type tree map[string]entry

type entry struct {
	restic.Node
	content []byte // of a file, or the target of a symbolic link
}

func (t tree) add(name string, e entry) {
	e.Name = path.Base(name)
	if e.Type == "file" {
		e.Size = int64(len(e.content))
	}
	t[name] = e
	if _, ok := t[path.Dir(name)]; !ok {
		t.add(path.Dir(name), entry{Node: restic.Node{Type: "dir", Mode: fs.ModeDir | 0o700}})
	}
}

func readTree(b restic.Backup) (tree, error) {
	t := tree{}
	files := b.Files
	if b.Stream != nil {
		content, err := io.ReadAll(b.Stream)
		if err != nil {
			return nil, err
		}
		files = map[string][]byte{b.StreamName: content}
	}
	for name, content := range files {
		t.add(name, entry{restic.Node{Type: "file", Mode: 0o600, ModTime: time.Now()}, slices.Clone(content)})
	}
	for top, dir := range b.Trees {
		err := filepath.Walk(dir, func(file string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}
			stat := info.Sys().(*syscall.Stat_t)
			e := entry{Node: restic.Node{Type: "dir", Mode: info.Mode(), UID: stat.Uid, GID: stat.Gid, ModTime: info.ModTime()}}
			switch info.Mode().Type() {
			case fs.ModeDir:
			case fs.ModeSymlink:
				var target string
				target, err = os.Readlink(file)
				e.Type, e.content = "symlink", []byte(target)
			case 0:
				e.Type = "file"
				e.content, err = os.ReadFile(file)
			default:
				return nil
			}
			t.add(path.Join(top, strings.TrimPrefix(file, dir)), e)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return t, nil
}

func (t tree) write(ctx context.Context, to restic.Restore) error {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(name string) bool { return !strings.HasPrefix(name+"/", to.Path+"/") })
	target := func(name string) string { return to.Dir + strings.TrimPrefix(name, to.Path) }
	var total int64
	for _, name := range names {
		e := t[name]
		total += e.Size
		err := reserve.FromContext(ctx).Spend(e.Size)
		switch {
		case err != nil:
		case e.Type == "dir":
			err = os.MkdirAll(target(name), 0o700)
		case e.Type == "symlink":
			err = os.Symlink(string(e.content), target(name))
		default:
			err = os.WriteFile(target(name), e.content, 0o600)
		}
		if err != nil {
			return err
		}
	}
	for _, name := range slices.Backward(names) {
		e, file := t[name], target(name)
		var err error
		if os.Geteuid() == 0 {
			err = os.Lchown(file, int(e.UID), int(e.GID))
		}
		if e.Type != "symlink" {
			err = errors.Join(err, os.Chmod(file, e.Mode), os.Chtimes(file, e.ModTime, e.ModTime))
		}
		if err != nil {
			return err
		}
	}
	if to.Progress != nil {
		to.Progress(total, total)
	}
	return nil
}
