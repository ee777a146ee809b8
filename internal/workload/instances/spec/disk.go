package spec

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// CheckSource refuses a required disk whose source does not exist on this host.
func CheckSource(view *state.View, i *state.Instance, name string, device map[string]string) error {
	if device["type"] != "disk" || IsOptional(device) || isFalse(device["attached"]) {
		return nil
	}
	if IsMissing(view, i, device) {
		return api.Errorf(api.BadRequest, "Missing source path %q for disk %q", device["source"], name).
			WithHint("create it on the instance's member, or set required=false")
	}
	return nil
}

// IsMissing reports whether the source of a disk is a path that does not exist on this host.
func IsMissing(view *state.View, i *state.Instance, device map[string]string) bool {
	return filepath.IsAbs(device["source"]) && isMissing(device["source"], view.DiskBaseDir(i.Project, device["source"]))
}

// isMissing reports whether a host path does not exist. If dir is not empty, symbolic links are not followed out of it:
// a restricted project could use them to probe other paths.
func isMissing(source, dir string) bool {
	if dir == "" {
		_, err := os.Stat(source)
		return errors.Is(err, fs.ErrNotExist)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer root.Close()
	relative, err := filepath.Rel(dir, source)
	if err == nil {
		_, err = root.Stat(relative)
	}
	return errors.Is(err, fs.ErrNotExist)
}

// diskMount returns the mount of a disk device.
func diskMount(name string, device map[string]string) (m runtime.Mount, err error) {
	m = runtime.Mount{Device: name, Source: device["source"], Target: device["path"], Optional: IsOptional(device)}
	m.ReadOnly, _ = api.ParseBool(device["readonly"])
	m.Recursive, _ = api.ParseBool(device["recursive"])
	m.Mapped, _ = api.ParseBool(device["shift"])
	m.Follow = strings.HasSuffix(device["propagation"], "slave")
	for option := range strings.SplitSeq(device["raw.mount.options"], ",") {
		flag, known := mountFlags[strings.TrimSpace(option)]
		if !known {
			return m, api.Errorf(api.BadRequest, "Unknown mount option %q", option).WithHint("supported options: %s", strings.Join(slices.Sorted(maps.Keys(mountFlags))[1:], ", "))
		}
		m.Flags |= flag
	}
	if device["source"] == "tmpfs:" {
		m.Source = ""
		m.Memory, err = tmpfs(device)
	}
	return m, err
}

// mountFlags are the mount options of a disk. They only restrict access, so every project may use them.
var mountFlags = map[string]uint64{
	"": 0, "ro": unix.MOUNT_ATTR_RDONLY, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV, "noexec": unix.MOUNT_ATTR_NOEXEC,
	"noatime": unix.MOUNT_ATTR_NOATIME, "nodiratime": unix.MOUNT_ATTR_NODIRATIME, "nosymfollow": unix.MOUNT_ATTR_NOSYMFOLLOW,
}

// tmpfs parses the options of a disk with the source "tmpfs:".
func tmpfs(device map[string]string) (*runtime.MemoryDisk, error) {
	m := runtime.MemoryDisk{Mode: 0o755}
	var err error
	if device["size"] != "" {
		if m.Size, err = api.ParseSize(device["size"]); err != nil {
			return nil, err
		}
	}
	return &m, parseNumbers(device, map[string]*uint32{"initial.uid": &m.UID, "initial.gid": &m.GID, "initial.mode": &m.Mode})
}
