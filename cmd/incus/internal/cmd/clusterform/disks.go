package clusterform

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/session"
)

// emptyDisks returns the unused disks of this host that have neither partitions nor a file system. Unreadable disks are
// skipped.
func emptyDisks(ctx context.Context, c *client.Client) ([]session.Disk, error) {
	resources, err := c.Resources(ctx)
	if err != nil {
		return nil, err
	}
	var out []session.Disk
	for _, disk := range resources.Storage.Disks {
		path := filepath.Join("/dev", disk.ID)
		if isEmpty(disk, path) {
			out = append(out, session.Disk{Path: path, Size: disk.Size})
		}
	}
	return out, nil
}

func isEmpty(disk api.ResourcesStorageDisk, path string) bool {
	if disk.ReadOnly || disk.Removable || disk.Size == 0 || len(disk.Partitions) > 0 {
		return false
	}
	if holders, err := os.ReadDir(filepath.Join("/sys/block", disk.ID, "holders")); err != nil || len(holders) > 0 {
		return false
	}
	return !isMounted(path) && isZeroed(path)
}

func isMounted(path string) bool {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return true
	}
	for line := range strings.Lines(string(mounts)) {
		if strings.HasPrefix(line, path+" ") {
			return true
		}
	}
	return false
}

// isZeroed reports whether the first MiB of a disk, where file systems store their signature, is all zeros.
func isZeroed(path string) bool {
	const size = 1 << 20
	disk, err := os.Open(path)
	if err != nil {
		return false
	}
	defer disk.Close()
	start := make([]byte, size)
	_, err = io.ReadFull(disk, start)
	return err == nil && bytes.Equal(start, make([]byte, size))
}
