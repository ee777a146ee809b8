package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

const (
	// tarBlock is the unit of a tar, and holeBlock the smallest hole that unpacking creates, in bytes.
	tarBlock  = 512
	holeBlock = 4096
	// maxExtents keeps a sparse map below the 1 MiB that archive/tar reads.
	maxExtents = 25_000
)

var zeroBlock [holeBlock]byte

// padding returns the bytes that follow size bytes up to the next tar block.
func padding(size int64) []byte { return zeroBlock[:-size&(tarBlock-1)] }

// An extent is a range of a file that holds data.
type extent struct{ start, end int64 }

// nextExtent returns the first extent between two offsets, or an empty one at size if only a hole is left.
func nextExtent(file *os.File, from, size int64) (extent, error) {
	start, err := file.Seek(from, unix.SEEK_DATA)
	end := start
	if err == nil {
		end, err = file.Seek(start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		return extent{size, size}, nil
	}
	return extent{min(start, size), min(end, size)}, err
}

// extentsOf returns at most maxExtents extents that cover a file's data, and their total length. The last one ends at
// size, as GNU tar requires.
func extentsOf(file *os.File, size int64) (extents []extent, stored int64, err error) {
	for at := int64(0); at < size; {
		e, err := nextExtent(file, at, size)
		if err != nil {
			return nil, 0, err
		}
		if len(extents) == maxExtents-1 {
			e.end = size
		}
		extents = append(extents, e)
		stored += e.end - e.start
		at = e.end
	}
	return extents, stored, nil
}

// writeSparseHeader starts an entry in GNU tar's PAX sparse format 1.0. The data of the extents must follow.
func writeSparseHeader(to io.Writer, head tar.Header, extents []extent, stored int64) error {
	sparseMap := fmt.Appendf(nil, "%d\n", len(extents))
	for _, e := range extents {
		sparseMap = fmt.Appendf(sparseMap, "%d\n%d\n", e.start, e.end-e.start)
	}
	sparseMap = append(sparseMap, padding(int64(len(sparseMap)))...)

	// archive/tar drops "GNU.sparse." records, so they are encoded as "GNU_sparse." and patched afterwards.
	records := map[string]string{
		"GNU_sparse.major": "1", "GNU_sparse.minor": "0",
		"GNU_sparse.name": head.Name, "GNU_sparse.realsize": strconv.FormatInt(head.Size, 10),
	}
	patches := len(records)
	maps.Copy(records, head.PAXRecords)
	head.PAXRecords, head.Size = records, int64(len(sparseMap))+stored
	head.Name = path.Join(path.Dir(head.Name), "GNUSparseFile.0", path.Base(head.Name))
	var encoded bytes.Buffer
	if err := tar.NewWriter(&encoded).WriteHeader(&head); err != nil {
		return err
	}
	rest := encoded.Bytes()[tarBlock:]
	for range patches { // a record is "LENGTH KEY=VALUE\n", and these keys sort first
		digits, record, _ := bytes.Cut(rest, []byte(" "))
		length, err := strconv.Atoi(string(digits))
		if err != nil {
			return err
		}
		copy(record, "GNU.")
		rest = rest[length:]
	}
	_, err := to.Write(append(encoded.Bytes(), sparseMap...))
	return err
}

// IsSparse reports whether an entry is in one of GNU tar's sparse formats.
func IsSparse(head *tar.Header) bool {
	return head.Typeflag == tar.TypeGNUSparse || head.PAXRecords["GNU.sparse.major"] != "" || head.PAXRecords["GNU.sparse.map"] != ""
}

// fill writes the content of a new file. In a sparse entry, or with Holes, blocks of zeros become holes.
func (t *Tree) fill(file *os.File, head *tar.Header, content io.Reader) error {
	if IsSparse(head) {
		if err := t.allowSparse(file.Name(), head.Size); err != nil {
			return err
		}
	} else if !t.Holes {
		if err := t.spend(head.Size); err != nil {
			return err
		}
		_, err := io.Copy(file, content)
		return err
	}
	if t.buffer == nil {
		t.buffer = make([]byte, pieceLength)
	}
	var written int64 // the end of the last data
	for at := int64(0); at < head.Size; {
		data := t.buffer[:min(pieceLength, head.Size-at)]
		if _, err := io.ReadFull(content, data); err != nil {
			return err
		}
		for len(data) > 0 {
			n, isHole := nextRun(data)
			if !isHole {
				if err := t.spend(int64(n)); err != nil {
					return err
				}
				if _, err := file.WriteAt(data[:n], at); err != nil {
					return err
				}
				written = at + int64(n)
			}
			data, at = data[n:], at+int64(n)
		}
	}
	if written == head.Size {
		return nil
	}
	return file.Truncate(head.Size)
}

// nextRun returns the length of the first blocks of data that are all holes, or all not.
func nextRun(data []byte) (n int, isHole bool) {
	for block := range slices.Chunk(data, holeBlock) {
		isZero := bytes.Equal(block, zeroBlock[:len(block)])
		if n > 0 && isZero != isHole {
			break
		}
		n, isHole = n+len(block), isZero
	}
	return n, isHole
}

func (t *Tree) allowSparse(name string, size int64) error {
	if size > MaxSparse-t.sparse {
		return TooSparse(name)
	}
	t.sparse += size
	if t.Budget == nil {
		return nil
	}
	return t.Budget.AllowSparse(t.sparse)
}
