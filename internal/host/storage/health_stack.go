package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
)

const (
	// loopShortage is the free space in bytes below which the disk of a loop file counts as full. It is more than the ballast
	// that the daemon deletes when its disk fills up.
	loopShortage = 24 * mebibyte
	// btrfsShortage is the unallocated space in bytes below which a device has no room for another btrfs chunk.
	btrfsShortage = 16 * mebibyte
)

// kernelFiles is the directory that contains /sys and /proc. Reading them never waits for a disk.
type kernelFiles string

func (k kernelFiles) path(elements ...string) string {
	return filepath.Join(append([]string{string(k)}, elements...)...)
}

// zpoolState returns the state of a zpool, or "" if it is not imported.
func (k kernelFiles) zpoolState(zpool string) string {
	return readLine(k.path("proc/spl/kstat/zfs", zpool, "state"))
}

// readLine returns the content of a kernel file, or "" if it cannot be read.
func readLine(path string) string {
	data, _ := os.ReadFile(path)
	return strings.TrimSpace(string(data))
}

// A diskStack has the layers below a pool. It is empty for a file system without block devices.
type diskStack struct {
	kernel kernelFiles
	// disks are the sysfs directories of the lowest block devices.
	disks     []string
	loopFiles []string
	// mapped are the names of the device-mapper devices.
	mapped []string
}

// addPath adds a block device, or the devices of the file system that has any other file.
func (s *diskStack) addPath(path string) {
	info, err := os.Stat(path)
	if err != nil {
		return
	}
	if info.Mode().IsRegular() {
		if id := readBtrfsDevices(filepath.Dir(path)).fsid; id != "" { // its files have anonymous device numbers
			s.addDevicesIn(s.kernel.path("sys/fs/btrfs", id, "devices"))
			return
		}
	}
	device := deviceOf(info)
	s.addDevice(s.kernel.path("sys/dev/block", fmt.Sprintf("%d:%d", unix.Major(device), unix.Minor(device))))
}

// addDevicesIn adds the devices that a sysfs directory links to, and reports whether there are any.
func (s *diskStack) addDevicesIn(dir string) bool {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		s.addDevice(filepath.Join(dir, e.Name()))
	}
	return len(entries) > 0
}

func (s *diskStack) addDevice(link string) {
	dir, err := filepath.EvalSymlinks(link)
	if err != nil {
		return
	}
	if exists(filepath.Join(dir, "partition")) {
		dir = filepath.Dir(dir)
	}
	if name := readLine(filepath.Join(dir, "dm/name")); name != "" {
		s.mapped = append(s.mapped, name)
	}
	// A loop device stalls when the file system of its file is frozen, so the disks of that file system take its place.
	if file := readLine(filepath.Join(dir, "loop/backing_file")); file != "" && s.addLoopFile(file) {
		return
	}
	if !s.addDevicesIn(filepath.Join(dir, "slaves")) {
		s.disks = append(s.disks, dir)
	}
}

// addLoopFile adds a file that serves as a disk, and reports whether the disks below it are known.
func (s *diskStack) addLoopFile(file string) bool {
	if slices.Contains(s.loopFiles, file) {
		return true
	}
	s.loopFiles = append(s.loopFiles, file)
	before := len(s.disks)
	s.addPath(file)
	return len(s.disks) > before
}

// vanishedDisk returns the name of a disk that the kernel no longer has, or "". Loop and device-mapper devices do not count,
// because they also vanish when a pool is unmounted.
func (s diskStack) vanishedDisk() string {
	for _, dir := range s.disks {
		if !strings.Contains(dir, "/virtual/block/") && isMissing(dir) {
			return filepath.Base(dir)
		}
	}
	return ""
}

// fullLoopFile describes the disk of a loop file that needs space from it and gets none, or returns "".
func (s diskStack) fullLoopFile() string {
	for _, file := range s.loopFiles {
		space, err := durable.SpaceOf(file)
		if err != nil || space.Free >= loopShortage {
			continue
		}
		if info, err := os.Stat(file); err == nil && (space.CopyOnWrite || info.Sys().(*syscall.Stat_t).Blocks*512 < info.Size()) {
			return fmt.Sprintf("the disk of the loop file '%s'", file)
		}
	}
	return ""
}

// hasBrokenLoopFile reports whether the file system of a loop file has failed, whether it is full or not.
func (s diskStack) hasBrokenLoopFile() bool {
	return slices.ContainsFunc(s.loopFiles, func(path string) bool {
		file, err := os.Open(path)
		if err == nil {
			err = file.Close()
		}
		return isDiskError(err)
	})
}

// diskProgress has the counters of each disk, by its sysfs directory. The zero value is ready to use.
type diskProgress map[string]diskCounter

type diskCounter struct {
	completed uint64
	// since is when the disk was last seen idle, or with another number of completed requests.
	since time.Time
}

// stalledDisk samples the disks. It returns the name of one that has had requests in flight for diskTimeout without completing
// any, or "".
func (p *diskProgress) stalledDisk(disks []string, now time.Time) (stalled string) {
	if *p == nil {
		*p = diskProgress{}
	}
	for _, dir := range disks {
		completed, inFlight := readDiskStat(dir)
		last, known := (*p)[dir]
		switch {
		case !known || inFlight == 0 || completed != last.completed:
			(*p)[dir] = diskCounter{completed, now}
		case now.Sub(last.since) >= diskTimeout:
			stalled = filepath.Base(dir)
		}
	}
	return stalled
}

// readDiskStat reads the counters of a block device; see Documentation/block/stat.rst of Linux.
func readDiskStat(dir string) (completed, inFlight uint64) {
	for i, field := range strings.Fields(readLine(filepath.Join(dir, "stat"))) {
		n, _ := strconv.ParseUint(field, 10, 64)
		switch i {
		case 0, 4, 11, 15: // reads, writes, discards and flushes
			completed += n
		case 8:
			inFlight = n
		}
	}
	return completed, inFlight
}

// btrfsDevices describes the devices of a btrfs. It is zero for any other file system.
type btrfsDevices struct {
	fsid string
	// errors counts the failed requests and the corrupt blocks.
	errors uint64
	// allocated is true if a device has no room for another chunk.
	allocated bool
	// unallocated has the bytes that can still become chunks.
	unallocated uint64
}

// isExhausted reports whether a read-only btrfs has aborted for lack of space, given the errors that it had while it worked.
func (b btrfsDevices) isExhausted(knownErrors uint64) bool {
	return b.allocated && b.errors <= knownErrors
}

// readBtrfsDevices examines the file system of a directory. The structures are those of linux/btrfs.h.
func readBtrfsDevices(path string) (b btrfsDevices) {
	const fsInfo, devInfo, devStats = 0x8400941f, 0xd000941e, 0xc4089434 // BTRFS_IOC_FS_INFO, _DEV_INFO, _GET_DEV_STATS
	var statfs unix.Statfs_t
	if err := unix.Statfs(path, &statfs); err != nil || uint32(statfs.Type) != unix.BTRFS_SUPER_MAGIC {
		return b
	}
	dir, err := os.Open(path)
	if err != nil {
		return b
	}
	defer dir.Close()
	var fs struct {
		maxID, _ uint64
		id       [16]byte
		_        [992]byte
	}
	if ioctl(dir, fsInfo, unsafe.Pointer(&fs)) != nil {
		return b
	}
	b.fsid = fmt.Sprintf("%x-%x-%x-%x-%x", fs.id[:4], fs.id[4:6], fs.id[6:8], fs.id[8:10], fs.id[10:])
	for id := uint64(1); id <= fs.maxID; id++ {
		device := struct {
			id          uint64
			_           [16]byte
			used, total uint64
			_           [4056]byte
		}{id: id}
		stats := struct {
			id, count, _ uint64
			values       [5]uint64
			_            [121]uint64
		}{id: id, count: 5}
		if ioctl(dir, devInfo, unsafe.Pointer(&device)) != nil {
			continue // it has been removed
		}
		if device.total < device.used+btrfsShortage {
			b.allocated = true
		} else {
			b.unallocated += device.total - device.used
		}
		if ioctl(dir, devStats, unsafe.Pointer(&stats)) == nil {
			for _, n := range stats.values {
				b.errors += n
			}
		}
	}
	return b
}
