package runtime

import (
	"bytes"
	"io"
	"os"
	"slices"

	"incusd/internal/host/runtime/inside"
)

// With DockerDefaults, the container may write to its name files. It gets a copy of each on a small tmpfs, so that it cannot fill
// the daemon's disk. LXC's monitor keeps the copies open, so the daemon reaches them without a path that the container controls.

// nameCopySize is the limit of each copy, in bytes.
const nameCopySize = 1 << 20

// nameCopies has a file for each of the nameFiles, or is empty if the container has no copies.
type nameCopies []*os.File

// createNameCopies fills the staged copies of a container that is about to start. /dev/null stands for a file that a device replaces.
func (r *Runtime) createNameCopies(s Spec, mounts []stagedMount) (copies nameCopies, err error) {
	if !s.Application.DockerDefaults {
		return nil, nil
	}
	for _, name := range nameFiles {
		path := os.DevNull
		isCopy := func(m stagedMount) bool { return m.Memory != nil && m.Memory.File && m.Target == "/etc/"+name }
		if i := slices.IndexFunc(mounts, isCopy); i >= 0 {
			path = mounts[i].path
		}
		file, err := copyNameFile(r.path(s.Name, networkDir, name), path)
		if err != nil {
			copies.close()
			return nil, err
		}
		copies = append(copies, file)
	}
	return copies, nil
}

func copyNameFile(from, to string) (*os.File, error) {
	text, err := os.ReadFile(from)
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(to, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if _, err := file.Write(text); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// openNameCopies returns the copies of a container that was started with s; none if it has exited.
func (r *Runtime) openNameCopies(s Spec) (copies nameCopies, err error) {
	if !s.Application.DockerDefaults {
		return nil, nil
	}
	m, err := r.monitor(s.Name)
	if m == nil {
		return nil, err
	}
	defer m.Close()
	for i, name := range nameFiles {
		fd, err := m.copyOf(inside.NameFilesFD + i)
		if err != nil {
			copies.close()
			return nil, err
		}
		copies = append(copies, os.NewFile(uintptr(fd), name))
	}
	return copies, nil
}

// update replaces the generated text in the copy of a name file. Lines that the container has added stay. If the container has
// changed the generated text, or has filled the file, the file is its own.
func (c nameCopies) update(name string, old, next []byte) {
	if len(c) == 0 || bytes.Equal(old, next) {
		return
	}
	file := c[slices.Index(nameFiles, name)]
	text, err := io.ReadAll(io.NewSectionReader(file, 0, nameCopySize))
	before, after, found := bytes.Cut(text, old)
	text = slices.Concat(before, next, after)
	if err != nil || !found || len(text) > nameCopySize {
		return
	}
	if _, err := file.WriteAt(text, 0); err == nil {
		_ = file.Truncate(int64(len(text)))
	}
}

func (c nameCopies) close() {
	for _, file := range c {
		file.Close()
	}
}
