package archive

import (
	"fmt"

	"golang.org/x/sys/unix"
)

const (
	// prefetchFiles is the size of a batch of entries. Up to two batches of a directory are being read.
	prefetchFiles = 32
	// prefetchLength is how much of each file is prefetched. The kernel reads ahead in the rest.
	prefetchLength = 128 << 10
)

// Prefetch is called before the nth of a directory's entries is read. It starts reading the following files, so that the walk does
// not wait for the disk once per file. It ignores errors, which the walk reports.
func Prefetch(dir int, names []string, n int) {
	if n%prefetchFiles != 0 {
		return
	}
	from, to := n+prefetchFiles, min(n+2*prefetchFiles, len(names))
	if n == 0 {
		from = 0
	}
	var s unix.Stat_t
	for ; from < to; from++ {
		if fd, err := OpenRegular(dir, names[from], unix.O_RDONLY|unix.O_NOATIME, &s); err == nil {
			_ = unix.Fadvise(fd, 0, prefetchLength, unix.FADV_WILLNEED)
			unix.Close(fd)
		}
	}
}

// OpenRegular opens a regular file, and never a device or FIFO that has taken its name. It fails with unix.ENOENT then.
func OpenRegular(dir int, name string, flags int, s *unix.Stat_t) (int, error) {
	handle, err := unix.Openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(handle)
	if err := unix.Fstat(handle, s); err != nil {
		return -1, err
	}
	if s.Mode&unix.S_IFMT != unix.S_IFREG {
		return -1, unix.ENOENT
	}
	return unix.Open(fmt.Sprintf("/proc/self/fd/%d", handle), flags|unix.O_CLOEXEC, 0)
}
