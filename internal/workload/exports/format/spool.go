package format

import (
	"bytes"
	"io"
	"os"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/shared/yamltext"
)

// spoolMemory is the size of a spool's buffer, in bytes. It holds an index and a ConfigFile, so an archive that can be
// streamed never needs a file.
const spoolMemory = 2*yamltext.MaxSize + 1<<20

// A SpoolDisk provides the temporary file for an archive that cannot be streamed.
type SpoolDisk interface {
	// Create returns an empty file, which disappears when it is closed.
	Create() (*os.File, error)
	// Reserve is called before n more bytes are written, and can refuse them.
	Reserve(n int64) error
}

// A spool keeps the decompressed bytes of an archive for a second reading.
type spool struct {
	disk SpoolDisk
	file *os.File
	// buffer has the bytes from the offset flushed on.
	buffer  []byte
	flushed int64
}

func (s *spool) size() int64 { return s.flushed + int64(len(s.buffer)) }

func (s *spool) write(p []byte) error {
	s.buffer = append(s.buffer, p...)
	if len(s.buffer) < spoolMemory {
		return nil
	}
	return spoolError(s.flush())
}

// flush writes the buffer to the file. Zeros become holes, since Incus expands sparse files and disk images.
func (s *spool) flush() (err error) {
	if s.file == nil {
		if s.file, err = s.disk.Create(); err != nil {
			return err
		}
	}
	const chunkSize = 64 << 10
	for at := 0; at < len(s.buffer); at += chunkSize {
		chunk := s.buffer[at:min(at+chunkSize, len(s.buffer))]
		if bytes.Count(chunk, []byte{0}) == len(chunk) {
			err = s.disk.Reserve(int64(len(chunk) / holeFactor))
		} else if err = s.disk.Reserve(int64(len(chunk))); err == nil {
			_, err = s.file.WriteAt(chunk, s.flushed+int64(at))
		}
		if err != nil {
			return err
		}
	}
	s.flushed, s.buffer = s.size(), s.buffer[:0]
	return nil
}

// finish returns the content of the spool.
func (s *spool) finish() (io.ReaderAt, error) {
	if s.file == nil {
		return bytes.NewReader(s.buffer), nil
	}
	err := s.flush()
	if err == nil {
		err = s.file.Truncate(s.flushed)
	}
	if err == nil {
		err = s.file.Sync() // after a failed writeback, reads would return other bytes without an error
	}
	s.buffer = nil
	return s.file, spoolError(err)
}

func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
	}
}

// SpoolHint tells how to do without the spool.
const SpoolHint = "a plain archive needs none if it begins with " + indexEntry + " and, for an instance, " + configEntry

func spoolError(err error) error {
	if err == nil {
		return nil
	}
	refusal := api.AsError(err)
	if archive.IsFull(err) {
		return api.Errorf(api.DiskFull, "The temporary copy of the archive does not fit on its disk").
			WithHint("free space, or set storage.backups_volume; %s", SpoolHint)
	}
	if refusal.Reason == api.Internal {
		return api.Errorf(api.Internal, "Cannot write the temporary copy of the archive: %v", err)
	}
	return refusal
}
