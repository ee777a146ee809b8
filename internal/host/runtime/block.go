package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// openBlockDevice returns a detached mount of the file system on the block device that source refers to.
func (m Mount) openBlockDevice(source int) (int, error) {
	// A device file in a volume or a shared directory may have been put there by a container.
	if m.Within != "" && !strings.HasPrefix(m.Within+"/", "/dev/") {
		return -1, api.Errorf(api.BadRequest, "%s is a block device outside /dev and cannot be mounted", m.Source)
	}
	device, err := os.Readlink(fmt.Sprint("/proc/self/fd/", source))
	if err != nil {
		return -1, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	output, _, err := bounded.Run(exec.CommandContext(ctx, "blkid", "--probe", "--usages", "filesystem",
		"--match-tag", "TYPE", "--output", "value", device))
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		return -1, fmt.Errorf("detect the file system of %s: %w", m.Source, err)
	}
	kind := strings.TrimSpace(string(output))
	if kind == "" {
		return -1, api.Errorf(api.BadRequest, "Block device %s has no file system", m.Source).
			WithHint("create one with mkfs, or pass the device itself as a unix-block device")
	}
	if m.ReadOnly || m.Flags&unix.MOUNT_ATTR_RDONLY != 0 {
		tree, err := newMount(kind, map[string]string{"source": device, "ro": ""}, unix.MOUNT_ATTR_NODEV)
		if !errors.Is(err, unix.EBUSY) { // EBUSY: it is mounted writable elsewhere, so only this mount can be read-only
			return tree, err
		}
	}
	return newMount(kind, map[string]string{"source": device}, unix.MOUNT_ATTR_NODEV)
}
