package archive

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// Content classifies what a directory holds. Each value is more than the one before it.
type Content int

const (
	// NoDirectory says that the path is missing, or is not a directory.
	NoDirectory Content = iota
	// NoEntries ignores an empty lost+found.
	NoEntries
	OnlyDirectories
	// Files includes links and special files, and any tree that is too large to search.
	Files
)

// maxSearched is the number of entries after which ContentOf stops.
const maxSearched = 256

// ContentOf classifies a directory of a root file system, which may be in use. No symbolic link leads out of rootfs.
func ContentOf(rootfs, name string) (Content, error) {
	dir, err := openInRoot(rootfs, name, unix.O_DIRECTORY)
	if dir == nil {
		if errors.Is(err, os.ErrNotExist) {
			return NoDirectory, nil
		}
		return NoDirectory, err
	}
	defer dir.Close()
	budget := maxSearched
	return contentOf(dir, &budget)
}

func contentOf(dir *os.File, budget *int) (Content, error) {
	names, err := dir.Readdirnames(maxSearched + 1)
	if err != nil && !errors.Is(err, io.EOF) {
		return NoDirectory, err
	}
	*budget -= len(names)
	if *budget < 0 {
		return Files, nil
	}
	content := NoEntries
	for _, name := range names {
		if isEmptyLostAndFound(dir, name) {
			continue
		}
		child, err := openChild(dir, name)
		if err != nil { // it is no directory
			return Files, nil
		}
		inner, err := contentOf(child, budget)
		child.Close()
		if err != nil || inner == Files {
			return inner, err
		}
		content = OnlyDirectories
	}
	return content, nil
}
