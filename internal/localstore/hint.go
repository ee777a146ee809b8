package localstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"sync"
)

// maxHint is how much of a hint file is read, in bytes.
const maxHint = 64 << 10

// A hintFile keeps the commit hints. They change with every entry of the log and may be lost, so they are written
// without waiting for the disk. bbolt cannot do that safely: without its syncs, a power cut may leave a tree with pages
// that were never written. So the hints are in a file of their own. It has one line: a CRC-32C and, in JSON, the index
// of each local database. A line with a wrong checksum is ignored.
type hintFile struct {
	mu      sync.Mutex
	file    *os.File
	indexes map[string]uint64
}

func openHint(path string) (*hintFile, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(file, maxHint))
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &hintFile{file: file, indexes: decodeHints(data)}, nil
}

func (h *hintFile) get(replicaID string) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.indexes[replicaID]
}

func (h *hintFile) set(replicaID string, index uint64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if index <= h.indexes[replicaID] {
		return nil
	}
	h.indexes[replicaID] = index
	return h.write()
}

// forget drops the hint of a local database that is gone. It is harmless if the file cannot be written, since the local
// database's ID is never used again.
func (h *hintFile) forget(replicaID string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.indexes[replicaID]; ok {
		delete(h.indexes, replicaID)
		_ = h.write()
	}
}

// write writes the line at the beginning of the file, in one piece. If the line before was longer, its rest stays
// behind the end of the new line and is ignored.
func (h *hintFile) write() error {
	if _, err := h.file.WriteAt(encodeHints(h.indexes), 0); err != nil {
		return fmt.Errorf("commit hint: %w", err)
	}
	return nil
}

func (h *hintFile) close() error { return h.file.Close() }

func encodeHints(indexes map[string]uint64) []byte {
	data, err := json.Marshal(indexes)
	if err != nil {
		return nil // a map of strings and numbers always encodes
	}
	return fmt.Appendf(nil, "%08x %s\n", crc32.Checksum(data, castagnoli), data)
}

// decodeHints returns the hints that encodeHints has written, and none for any other data.
func decodeHints(data []byte) map[string]uint64 {
	line, _, ok := bytes.Cut(data, []byte("\n"))
	var sum uint32
	if ok && len(line) > 9 {
		if _, err := fmt.Sscanf(string(line[:9]), "%08x ", &sum); err == nil && crc32.Checksum(line[9:], castagnoli) == sum {
			var indexes map[string]uint64
			if json.Unmarshal(line[9:], &indexes) == nil && indexes != nil {
				return indexes
			}
		}
	}
	return map[string]uint64{}
}
