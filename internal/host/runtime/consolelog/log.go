// Package consolelog reads the console log of a container, and writes that of an application container.
//
// A log is two files in the container's directory. A rotation renames Current to Rotated, and then creates Current again. LXC
// writes the log of a system container in the same way, but garbles the output that crosses a rotation.
//
// Like package inside, this one runs before the daemon's other packages are initialized, so it has few imports.
package consolelog

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// The files of a log.
const Current, Rotated = "console.log", "console.log.1"

const (
	// rotateSize is the size in bytes from which Current is rotated at the end of a line.
	rotateSize = 1 << 20
	// maxOverrun is how many bytes beyond rotateSize an unfinished line may delay the rotation.
	maxOverrun = 64 << 10
)

// Append adds output to the log in dir, and rotates the log if it is full. A log has only one writer at a time.
func Append(dir string, output []byte) error {
	current := filepath.Join(dir, Current)
	info, err := os.Stat(current)
	if err != nil || info.Size() < rotateSize {
		return appendFile(current, output)
	}
	lineEnd := bytes.IndexByte(output, '\n') + 1
	if lineEnd == 0 && info.Size() < rotateSize+maxOverrun {
		return appendFile(current, output)
	}
	finished := appendFile(current, output[:lineEnd]) // on a full disk, the rotation frees space
	if err := os.Rename(current, filepath.Join(dir, Rotated)); err != nil {
		return err
	}
	return errors.Join(finished, appendFile(current, output[lineEnd:]))
}

func appendFile(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}

// open returns the files of a log without a rotation between them. A missing file is nil.
func open(dir string) (rotated, current *os.File, err error) {
	for {
		rotated, err = os.Open(filepath.Join(dir, Rotated))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		current, err = os.Open(filepath.Join(dir, Current))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			rotated.Close()
			return nil, nil, err
		}
		now, err := os.Stat(filepath.Join(dir, Rotated))
		if err != nil || isSame(rotated, now) {
			return rotated, current, nil
		}
		rotated.Close()
		current.Close()
	}
}

func isSame(file *os.File, other fs.FileInfo) bool {
	info, err := file.Stat()
	return err == nil && os.SameFile(info, other)
}

// A Follower reads a growing log. It skips output only if a whole file is written and deleted before the Follower reaches it.
type Follower struct {
	dir  string
	file *os.File // nil while there is no log
}

// Follow returns the text of the log in dir, and a Follower for the output after that text.
func Follow(dir string) ([]byte, *Follower, error) {
	rotated, current, err := open(dir)
	if err != nil {
		return nil, nil, err
	}
	var text bytes.Buffer
	f := &Follower{dir: dir}
	for _, file := range []*os.File{rotated, current} {
		if file == nil {
			continue
		}
		f.Close()
		f.file = file
		if _, err := text.ReadFrom(file); err != nil {
			rotated.Close()
			current.Close()
			return nil, nil, err
		}
	}
	return text.Bytes(), f, nil
}

// Poll reads new output; 0 bytes if there is none.
func (f *Follower) Poll(b []byte) (int, error) {
	for {
		next, err := f.successor() // first, because a file is complete once it has a successor
		if err != nil {
			return 0, err
		}
		if f.file != nil {
			if n, err := f.file.Read(b); !errors.Is(err, io.EOF) {
				next.Close()
				return n, err
			}
		}
		if next == nil {
			return 0, nil
		}
		f.Close()
		f.file = next
	}
}

// successor opens the file that follows the Follower's; nil if there is none yet. It rewinds a file that has been cleared.
func (f *Follower) successor() (*os.File, error) {
	if now, err := os.Stat(filepath.Join(f.dir, Current)); err == nil && isSame(f.file, now) {
		at, err := f.file.Seek(0, io.SeekCurrent)
		if err == nil && at > now.Size() {
			_, err = f.file.Seek(0, io.SeekStart)
		}
		return nil, err
	}
	rotated, current, err := open(f.dir)
	if err != nil {
		return nil, err
	}
	if info, err := rotated.Stat(); err == nil && !isSame(f.file, info) {
		current.Close()
		return rotated, nil
	}
	rotated.Close()
	return current, nil
}

// Close releases the Follower's file.
func (f *Follower) Close() { f.file.Close() }

// Tail returns the last lines of a log's text, or all of it if lines is negative. An unfinished line counts.
func Tail(text []byte, lines int) []byte {
	if lines < 0 {
		return text
	}
	start := len(text)
	for ; lines > 0 && start > 0; lines-- {
		start = bytes.LastIndexByte(text[:start-1], '\n') + 1
	}
	return text[start:]
}
