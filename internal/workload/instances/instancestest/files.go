package instancestest

import (
	"context"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/pkg/sftp"

	"incusd/api"
	"incusd/internal/host/runtime"
)

// Files serves the files of the test's host, regardless of the container. With RealRoots it serves the regular files of
// the container's root volume and, while the container runs, of its mounts.
func (m *Host) Files(_ context.Context, s runtime.Spec) (io.ReadWriteCloser, error) {
	ours, theirs := net.Pipe()
	if !m.RealRoots {
		server, err := sftp.NewServer(theirs)
		if err != nil {
			return nil, err
		}
		go func() { _ = server.Serve(); theirs.Close() }()
		return ours, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[s.Name]; ok && c.status != api.Stopped {
		s = c.spec
	}
	files := containerFiles{s}
	server := sftp.NewRequestServer(theirs, sftp.Handlers{FileGet: files, FilePut: files, FileCmd: files, FileList: files})
	go func() { _ = server.Serve(); theirs.Close() }()
	return ours, nil
}

// containerFiles implements the handlers of an SFTP server.
type containerFiles struct{ spec runtime.Spec }

func (f containerFiles) hostPath(path string) string {
	for _, mount := range f.spec.Mounts {
		if rest, ok := strings.CutPrefix(path, mount.Target+"/"); ok {
			return filepath.Join(mount.Source, rest)
		}
	}
	return filepath.Join(f.spec.Root, path)
}

func (f containerFiles) Fileread(r *sftp.Request) (io.ReaderAt, error) {
	return os.Open(f.hostPath(r.Filepath))
}

func (f containerFiles) Filewrite(r *sftp.Request) (io.WriterAt, error) {
	return os.Create(f.hostPath(r.Filepath))
}

// Filecmd ignores changes of the owner and mode, and supports no other command.
func (containerFiles) Filecmd(r *sftp.Request) error {
	if r.Method != "Setstat" {
		return sftp.ErrSSHFxOpUnsupported
	}
	return nil
}

// Filelist supports only stat.
func (f containerFiles) Filelist(r *sftp.Request) (sftp.ListerAt, error) {
	if r.Method != "Stat" {
		return nil, sftp.ErrSSHFxOpUnsupported
	}
	info, err := os.Stat(f.hostPath(r.Filepath))
	return oneFile{info}, err
}

type oneFile struct{ info fs.FileInfo }

func (f oneFile) ListAt(list []fs.FileInfo, _ int64) (int, error) {
	return copy(list, []fs.FileInfo{f.info}), io.EOF
}
