package compare

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// btrfs never overwrites a block that a snapshot has. A part of a file that is in the same place on the disk as in a baseline
// therefore has the same content, and only the rest of a large file needs to be read.

// maxSpans bounds the parts of a file, which one message carries. More are joined across the smallest gaps.
const maxSpans = 1 << 16

// A span is a part of a file, in bytes. It excludes To, and From is a multiple of blockSize.
type span struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// whole returns the parts that make up a file of a size.
func whole(size int64) []span {
	if size == 0 {
		return nil
	}
	return []span{{0, size}}
}

// union returns at most maxSpans ordered parts of a file of a size that cover the given ones.
func union(size int64, parts []span) []span {
	slices.SortFunc(parts, func(a, b span) int { return cmp.Compare(a.From, b.From) })
	for gap := int64(blockSize); ; gap = min(gap, math.MaxInt64/2) * 2 {
		var joined []span
		for _, part := range parts {
			part = span{max(0, part.From-part.From%blockSize), min(part.To, size)}
			switch last := len(joined) - 1; {
			case part.From >= part.To:
			case last >= 0 && part.From-joined[last].To < gap:
				joined[last].To = max(joined[last].To, part.To)
			default:
				joined = append(joined, part)
			}
		}
		if len(joined) <= maxSpans {
			return joined
		}
		parts = joined
	}
}

// An extent is struct fiemap_extent.
type extent struct {
	logical, physical, length int64
	_                         [2]uint64
	flags                     uint32
	_                         [3]uint32
}

// Flags of an extent, from linux/fiemap.h.
const (
	extentLast    = 0x1
	extentEncoded = 0x8
	extentShared  = 0x2000
)

func (x extent) end() int64 { return x.logical + x.length }

// samePlace reports whether two overlapping extents map their common part to the same data. Any other flag means that the place
// is not known exactly, or has no data yet.
func samePlace(a, b extent) bool {
	const harmless = extentLast | extentEncoded | extentShared
	if (a.flags|b.flags)&^harmless != 0 {
		return false
	}
	if (a.flags|b.flags)&extentEncoded != 0 { // the place of a compressed extent is that of its first byte
		return a.physical == b.physical && a.logical == b.logical && a.length == b.length
	}
	return a.physical-a.logical == b.physical-b.logical
}

// readExtents returns the extents of a regular file on btrfs, and its size.
func readExtents(o *opener, e *entry) (all []extent, size int64, err error) {
	const fiemap, flagSync = 0xc020660b, 1 // FS_IOC_FIEMAP, FIEMAP_FLAG_SYNC
	handle, err := o.open(e)
	if err != nil {
		return nil, 0, err
	}
	defer unix.Close(handle)
	var s unix.Stat_t
	if unix.Fstat(handle, &s) != nil || s.Mode&unix.S_IFMT != unix.S_IFREG || !onBtrfs(handle) {
		return nil, 0, errors.ErrUnsupported
	}
	fd, err := openForReading(handle)
	if err != nil {
		return nil, 0, err
	}
	defer unix.Close(fd)
	var call struct {
		start, length              int64
		flags, mapped, capacity, _ uint32
		extents                    [512]extent
	}
	for call.start < s.Size {
		call.length = s.Size - call.start
		call.flags = flagSync
		call.capacity = uint32(len(call.extents))
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), fiemap, uintptr(unsafe.Pointer(&call))); errno != 0 {
			return nil, 0, errno
		}
		if call.mapped == 0 {
			break
		}
		all = append(all, call.extents[:call.mapped]...)
		call.start = all[len(all)-1].end()
	}
	return all, s.Size, nil
}

// changedParts returns the parts of a file that may differ from the file of that path in the baseline.
func changedParts(now, baseline *opener, e *entry) []span {
	if baseline.top == "" {
		return whole(e.Size)
	}
	before, sizeBefore, err := readExtents(baseline, e)
	if err != nil {
		return whole(e.Size)
	}
	after, _, err := readExtents(now, e)
	if err != nil {
		return whole(e.Size)
	}
	return union(e.Size, append(movedParts(before, after), span{sizeBefore, e.Size}))
}

// movedParts returns the parts that two lists of extents do not map to the same place. A part that neither maps is a hole.
func movedParts(a, b []extent) (parts []span) {
	for at := int64(0); len(a) > 0 || len(b) > 0; {
		x, y := firstExtent(a), firstExtent(b)
		at = max(at, min(x.logical, y.logical))
		inX, inY := x.logical <= at, y.logical <= at
		end := min(x.boundaryAfter(at), y.boundaryAfter(at))
		if inX != inY || !samePlace(x, y) {
			parts = append(parts, span{at, end})
		}
		at = end
		if len(a) > 0 && x.end() <= at {
			a = a[1:]
		}
		if len(b) > 0 && y.end() <= at {
			b = b[1:]
		}
	}
	return parts
}

// firstExtent returns the first extent of a list, or one beyond every file.
func firstExtent(list []extent) extent {
	if len(list) == 0 {
		return extent{logical: math.MaxInt64}
	}
	return list[0]
}

// boundaryAfter returns the start of an extent if that comes after an offset, and otherwise its end.
func (x extent) boundaryAfter(at int64) int64 {
	if x.logical > at {
		return x.logical
	}
	return x.end()
}
