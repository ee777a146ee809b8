// Package backupfile has what the export and import commands of instances and volumes share: their flags, and the file or
// standard stream with the archive.
package backupfile

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// ExportFlags are the flags of both export commands.
type ExportFlags struct {
	api.BackupsPost
	force bool
}

// Register adds the flags to a command.
func (f *ExportFlags) Register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.OptimizedStorage, "optimized-storage", false, "Use the stream format of btrfs or ZFS, which only a pool with the same driver can import")
	flags.StringVar(&f.CompressionAlgorithm, "compression", "", "Compression `ALGORITHM`: gzip, zstd, xz, lzma, bzip2, lz4 or none")
	flags.BoolVarP(&f.force, "force", "f", false, "Overwrite an existing file")
}

// Export writes the archive that fetch downloads to a path or stdout. An empty path means name plus the extension for the
// archive's compression. A file appears only when it is complete.
func (f *ExportFlags) Export(a *cli.App, path, name string, fetch func(io.Writer) error) error {
	progress := a.NewTransfer("Exporting the backup", 0)
	download := func(w io.Writer) error {
		defer progress.Clear()
		if cli.IsTerminal(w) {
			return api.Errorf(api.BadRequest, "An archive is not written to a terminal").WithHint("name a file, or redirect stdout")
		}
		if err := fetch(io.MultiWriter(w, progress)); err != nil {
			return err
		}
		return cli.Sync(w)
	}
	if path != "" && cli.IsStream(path, a.RawStdout()) {
		return writeError("stdout", download(a.RawStdout()))
	}
	var err error
	switch info, statErr := os.Stat(path); {
	case statErr != nil || info.Mode().IsRegular():
		err = f.toFile(path, name, download)
	case info.IsDir():
		return api.Errorf(api.BadRequest, "%s is a directory", path).WithHint("name the file, such as %s", filepath.Join(path, name+".tar.gz"))
	default:
		err = f.toSpecial(path, info, download)
	}
	if err != nil {
		return writeError(cmp.Or(path, "the current directory"), err)
	}
	a.Infof("Backup exported successfully!")
	return nil
}

// toSpecial writes to a pipe or a device.
func (f *ExportFlags) toSpecial(path string, info fs.FileInfo, download func(io.Writer) error) error {
	if info.Mode().Type() == fs.ModeDevice && !f.force { // a block device
		return errExists(path)
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return cmp.Or(download(file), file.Close())
}

// toFile writes a temporary file beside the target, and renames it. If the target is a symbolic link, it is followed.
func (f *ExportFlags) toFile(path, name string, download func(io.Writer) error) error {
	if resolved, err := filepath.EvalSymlinks(path); err == nil && path != "" {
		if !f.force {
			return errExists(path)
		}
		path = resolved
	}
	file, err := os.CreateTemp(filepath.Dir(path), ".incus-export-*.part") // 0600: an archive has the secrets of an instance
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	err = download(&sniffer{Writer: file, onHead: func(head []byte) error {
		path = cmp.Or(path, name+extensionOf(head))
		if _, err := os.Lstat(path); err == nil && !f.force {
			return errExists(path)
		}
		return nil
	}})
	if err := cmp.Or(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if path == "" {
		return api.Errorf(api.Unavailable, "The server sent no archive")
	}
	if _, err := os.Lstat(path); err == nil && !f.force { // it may have appeared meanwhile
		return errExists(path)
	}
	return cli.Rename(file.Name(), path)
}

func errExists(path string) error {
	return api.Errorf(api.Conflict, "Target path %q already exists", path).WithHint("choose another name, or overwrite it with --force")
}

// headLength is the length of the longest magic number.
const headLength = 4

// A sniffer passes the first headLength bytes to onHead before it writes on.
type sniffer struct {
	io.Writer
	head   []byte
	onHead func([]byte) error
}

func (s *sniffer) Write(p []byte) (int, error) {
	if missing := headLength - len(s.head); missing > 0 {
		s.head = append(s.head, p[:min(len(p), missing)]...)
		if len(s.head) == headLength {
			if err := s.onHead(s.head); err != nil {
				return 0, err
			}
		}
	}
	return s.Writer.Write(p)
}

func extensionOf(head []byte) string {
	for magic, extension := range map[string]string{
		"\x1f\x8b": ".tar.gz", "BZh": ".tar.bz2", "\x28\xb5\x2f\xfd": ".tar.zst", "\xfd7zX": ".tar.xz", "\x5d\x00\x00": ".tar.lzma", "\x04\x22\x4d\x18": ".tar.lz4", "hsqs": ".squashfs",
	} {
		if bytes.HasPrefix(head, []byte(magic)) {
			return extension
		}
	}
	return ".tar"
}

// writeError converts a system error into one that names the destination rather than the temporary file.
func writeError(destination string, err error) error {
	var errno syscall.Errno
	switch {
	case !errors.As(err, &errno) || errors.As(err, new(*api.Error)):
		return err
	case cli.IsDiskFull(errno):
		return api.Errorf(api.DiskFull, "Cannot write the archive to %s: %v", destination, errno).WithHint("free disk space, or choose another location")
	}
	return api.Errorf(api.BadRequest, "Cannot write the archive to %s: %v", destination, errno).WithHint("choose a file in a writable directory, or check the program that reads it")
}
