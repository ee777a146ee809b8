package compression

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"runtime"

	"github.com/klauspost/compress/zstd"

	"incusd/api"
)

// The memory of a decompressor, in bytes. Only the first window of a stream is known in advance, so there are a few classes, which
// leave room for later frames with larger windows.
const (
	fixedMemory = 8 << 20
	usualMemory = 32 << 20
	// MaxMemory is the window of zstd --long, and twice what the highest preset of xz needs.
	MaxMemory = 128 << 20
)

// memory returns the class of a stream with this head.
func (f Format) memory(head []byte) int64 {
	switch {
	case f.window == nil:
		return fixedMemory
	case f.window(head) <= usualMemory/2:
		return usualMemory
	}
	return MaxMemory
}

func zstdWindow(head []byte) uint64 {
	var frame zstd.Header
	if frame.Decode(head) != nil {
		return MaxMemory
	}
	if frame.SingleSegment {
		return frame.FrameContentSize
	}
	return frame.WindowSize
}

// xzWindow reads the dictionary size of the first block. LZMA2 is the last filter in the block's header, before padding and a CRC.
func xzWindow(head []byte) uint64 {
	const streamHeader, lzma2 = 12, "\x21\x01"
	if len(head) <= streamHeader {
		return MaxMemory
	}
	header := head[streamHeader:min(len(head), streamHeader+4*int(head[streamHeader]))]
	at := bytes.LastIndex(header, []byte(lzma2))
	if at < 0 || at+len(lzma2) == len(header) {
		return MaxMemory
	}
	size := header[at+len(lzma2)] & 0x3f
	return uint64(2|size&1) << (size/2 + 11)
}

func lzmaWindow(head []byte) uint64 {
	if len(head) < 5 {
		return MaxMemory
	}
	return uint64(binary.LittleEndian.Uint32(head[1:]))
}

// Memory estimates the bytes that a Writer takes, in the daemon or in its program.
func (a Algorithm) Memory() int64 {
	threads := int64(cmp.Or(a.threads, runtime.GOMAXPROCS(0)))
	switch {
	case a.program.Name == "xz":
		mebibytes := [...]int64{4, 13, 25, 48, 48, 94, 94, 186, 370, 674} // by level, from the manual of xz
		return threads * mebibytes[a.level] << 20
	case a.program.Name == "zstd" && a.open == nil:
		return threads * 96 << 20
	case a.program.Name == "zstd" && a.level > 9:
		return 96 << 20
	case a.program.Name == "zstd":
		return 32 << 20
	}
	return 16 << 20
}

// Within returns the algorithm with as many of its threads as fit into some bytes of memory. It fails with api.ProjectLimit if one
// thread needs more.
func (a Algorithm) Within(memory int64) (Algorithm, error) {
	for a.Memory() > memory {
		threads := cmp.Or(a.threads, runtime.GOMAXPROCS(0))
		if threads == 1 {
			const text = "The compression \"%s -%d\" needs %d MiB of memory, the limit of a restricted project is %d MiB"
			return a, api.Errorf(api.ProjectLimit, text, a.names[0], a.level, a.Memory()>>20, memory>>20).
				WithHint("choose a lower level or zstd with --compression")
		}
		a.threads = threads - 1
	}
	return a, nil
}
