package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"incusd/internal/shared/bounded"
)

// Rates are a container's I/O limits on one disk, per second; 0 means no limit.
type Rates struct{ ReadBytes, WriteBytes, ReadOps, WriteOps int64 }

// ratesFormat is how Limits.Disks has the rates of a disk, in a line of its own.
const ratesFormat = "%s rbps=%d wbps=%d riops=%d wiops=%d"

// Throttles returns rates by disk as Limits have them. DisksOf names the disks.
func Throttles(rates map[string]Rates) string {
	var lines []string
	for _, disk := range slices.Sorted(maps.Keys(rates)) {
		r := rates[disk]
		lines = append(lines, fmt.Sprintf(ratesFormat, disk, r.ReadBytes, r.WriteBytes, r.ReadOps, r.WriteOps))
	}
	return strings.Join(lines, "\n")
}

// throttles are the files that have the rates of the disks.
func (l Limits) throttles() []choice {
	var all []choice
	for line := range strings.Lines(l.Disks) {
		var disk string
		var r Rates
		if _, err := fmt.Sscanf(line, ratesFormat, &disk, &r.ReadBytes, &r.WriteBytes, &r.ReadOps, &r.WriteOps); err != nil {
			continue // Throttles has written it
		}
		ioMax := limit{file: "io.max", value: strings.ReplaceAll(strings.TrimSpace(line)+" ", "=0 ", "=max ")}
		c := choice{controller: "io", what: "disk I/O", v2: []limit{ioMax}}
		byFile := map[string]int64{"read_bps": r.ReadBytes, "write_bps": r.WriteBytes, "read_iops": r.ReadOps, "write_iops": r.WriteOps}
		for file, rate := range byFile {
			if rate != 0 {
				c.v1 = append(c.v1, limit{file: "blkio.throttle." + file + "_device", value: fmt.Sprint(disk, " ", rate)})
			}
		}
		all = append(all, c)
	}
	return all
}

// isOfDisks reports whether the file has a line for each disk.
func (l limit) isOfDisks() bool {
	return l.file == "io.max" || strings.HasPrefix(l.file, "blkio.throttle.")
}

// unthrottled returns the values that clear all current I/O limits of a container.
func (g cgroups) unthrottled() []limit {
	var all []limit
	end := func(l limit, none string) {
		b, _ := os.ReadFile(g.path(l))
		for line := range strings.Lines(string(b)) {
			if disk, _, ok := strings.Cut(line, " "); ok {
				l.value = disk + " " + none
				all = append(all, l)
			}
		}
	}
	end(limit{v2: true, file: "io.max"}, "rbps=max wbps=max riops=max wiops=max")
	for _, file := range []string{"read_bps", "write_bps", "read_iops", "write_iops"} {
		end(limit{controller: "blkio", file: "blkio.throttle." + file + "_device"}, "0")
	}
	return all
}

// DisksOf returns the disks that hold a file of the host, as MAJOR:MINOR. Only ZFS has more than one.
func DisksOf(path string) ([]string, error) {
	kind, source := containingMount(path)
	if kind != "zfs" {
		disk, err := DiskOf(path)
		return []string{disk}, err
	}
	zpool, _, _ := strings.Cut(source, "/")
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	listing, messages, err := bounded.Run(exec.CommandContext(ctx, "zpool", "list", "-HPv", zpool))
	if err != nil {
		return nil, fmt.Errorf("list the disks of zpool %s: %w: %.8192s", zpool, err, messages)
	}
	var disks []string
	for line := range strings.Lines(string(listing)) {
		vdev, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if !filepath.IsAbs(vdev) {
			continue // the zpool itself, or a group such as a mirror
		}
		found, err := DisksOf(vdev)
		if errors.Is(err, fs.ErrNotExist) {
			continue // missing from a degraded zpool
		}
		if err != nil {
			return nil, err
		}
		disks = append(disks, found...)
	}
	return disks, nil
}

// DiskOf returns the disk that holds a file or block device of the host, as MAJOR:MINOR.
func DiskOf(path string) (string, error) {
	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return "", fmt.Errorf("find the disk of %s: %w", path, err)
	}
	switch {
	case file.Mode&unix.S_IFMT == unix.S_IFBLK:
		return DiskOfDevice(file.Rdev)
	case unix.Major(file.Dev) != 0:
		return DiskOfDevice(file.Dev)
	}
	_, source := containingMount(path) // btrfs and virtual file systems have anonymous device numbers
	if err := unix.Stat(source, &file); err != nil || file.Mode&unix.S_IFMT != unix.S_IFBLK {
		return "", fmt.Errorf("cannot limit I/O at %s: it is on %s, which is not a block device", path, source)
	}
	return DiskOfDevice(file.Rdev)
}

// DiskOfDevice returns the whole disk of a block device, as MAJOR:MINOR. Partitions cannot have I/O limits.
func DiskOfDevice(rdev uint64) (string, error) {
	device := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(rdev), unix.Minor(rdev))
	if _, err := os.Stat(device + "/partition"); err == nil {
		device += "/.."
	}
	b, err := os.ReadFile(device + "/dev")
	return strings.TrimSpace(string(b)), err
}

// containingMount returns the file system type and the source of the mount that contains path.
func containingMount(path string) (fsType, source string) {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	mounts, _ := mountinfo.GetMounts(nil)
	longest := ""
	for _, m := range mounts {
		if rel, err := filepath.Rel(m.Mountpoint, path); err == nil && filepath.IsLocal(rel) && len(m.Mountpoint) >= len(longest) {
			longest, fsType, source = m.Mountpoint, m.FSType, m.Source
		}
	}
	return fsType, source
}
