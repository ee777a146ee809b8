package instances

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/schema"
	"incusd/internal/state"
)

// addDevice adds a device to a container, or refuses it.
func addDevice(view *raftstore.View, spec *runtime.Spec, i *state.Instance, name string, device map[string]string) error {
	refused := func(what string) error { return refuseDevice(i, name, what) }
	switch option := schema.BlockingOption(device); {
	case device["type"] == "none":
		return nil
	case option == "type":
		return refused(fmt.Sprintf("devices of type %q", device["type"]))
	case slices.Contains([]string{"source", "nictype", "propagation"}, option):
		return refused(fmt.Sprintf("%ss with the %s %q", device["type"], option, device[option]))
	case option != "":
		return refused(fmt.Sprintf("%ss with the key %q", device["type"], option))
	}
	if isUnixDevice(device) {
		return addUnixDevice(spec, name, device)
	}
	if device["type"] == "disk" {
		if device["path"] == "/" || state.IsVolumeDevice(device) {
			return nil
		}
		m, err := mount(name, device)
		if err != nil {
			return err
		}
		if err := view.PermitShift(i.Project, device); err != nil {
			return err
		}
		m.Within = view.DiskFolder(i.Project, m.Source)
		spec.Mounts = append(spec.Mounts, m)
		return checkSource(view, i, name, device)
	}
	_, err := nicOf(view, i, name, device) // launch adds it
	return err
}

// refuseDevice refuses a device of an instance that would be missing silently in its container.
func refuseDevice(i *state.Instance, name, what string) error {
	return api.Errorf(api.NotImplemented, "This version gives containers no %s yet", what).
		WithHint("remove the device, or hide that of a profile: incus config device add %s %s none", i.Name, name)
}

// checkSource refuses a disk whose files are not on this machine.
func checkSource(view *raftstore.View, i *state.Instance, name string, device map[string]string) error {
	if device["type"] != "disk" || !filepath.IsAbs(device["source"]) || isOptional(device) || isFalse(device["attached"]) {
		return nil
	}
	if isMissing(device["source"], view.DiskFolder(i.Project, device["source"])) {
		return api.Errorf(api.BadRequest, "Missing source path %q for disk %q", device["source"], name).
			WithHint("make it on the member that has the instance, or set required=false")
	}
	return nil
}

// isMissing reports whether there is no such path on this machine. Whoever may show only what is in a folder could put links
// there, and must not learn from them what is elsewhere. An empty folder is for everything.
func isMissing(source, folder string) bool {
	if folder == "" {
		_, err := os.Stat(source)
		return errors.Is(err, fs.ErrNotExist)
	}
	root, err := os.OpenRoot(folder)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer root.Close()
	below, err := filepath.Rel(folder, source)
	if err == nil {
		_, err = root.Stat(below)
	}
	return errors.Is(err, fs.ErrNotExist)
}

func isOptional(device map[string]string) bool {
	return isFalse(device["required"]) || isTrue(device["optional"])
}

// mount returns what a disk device shows of this machine.
func mount(name string, device map[string]string) (m runtime.Mount, err error) {
	m = runtime.Mount{Device: name, Source: device["source"], Target: device["path"], Optional: isOptional(device)}
	m.ReadOnly, _ = api.ParseBool(device["readonly"])
	m.Recursive, _ = api.ParseBool(device["recursive"])
	m.Mapped, _ = api.ParseBool(device["shift"])
	m.Follow = strings.HasSuffix(device["propagation"], "slave")
	for option := range strings.SplitSeq(device["raw.mount.options"], ",") {
		flag, known := mountFlags[strings.TrimSpace(option)]
		if !known {
			return m, api.Errorf(api.BadRequest, "Unknown mount option %q", option).WithHint("possible are %s", strings.Join(slices.Sorted(maps.Keys(mountFlags))[1:], ", "))
		}
		m.Flags |= flag
	}
	if device["source"] == "tmpfs:" {
		m.Source = ""
		m.Memory, err = inMemory(device)
	}
	return m, err
}

// mountFlags are the mount options that a disk can have. They only take rights away, so everybody may use them.
var mountFlags = map[string]uint64{
	"": 0, "ro": unix.MOUNT_ATTR_RDONLY, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV, "noexec": unix.MOUNT_ATTR_NOEXEC,
	"noatime": unix.MOUNT_ATTR_NOATIME, "nodiratime": unix.MOUNT_ATTR_NODIRATIME, "nosymfollow": unix.MOUNT_ATTR_NOSYMFOLLOW,
}

// inMemory reads what a disk in memory is to be.
func inMemory(device map[string]string) (*runtime.MemoryDisk, error) {
	m := runtime.MemoryDisk{Mode: 0o755}
	var err error
	if device["size"] != "" {
		if m.Size, err = api.ParseSize(device["size"]); err != nil {
			return nil, err
		}
	}
	return &m, parseNumbers(device, map[string]*uint32{"initial.uid": &m.UID, "initial.gid": &m.GID, "initial.mode": &m.Mode})
}

// parseNumbers parses those of a device's numeric options that are set. Modes are octal.
func parseNumbers(device map[string]string, options map[string]*uint32) error {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if device[key] == "" {
			continue
		}
		base := 10
		if strings.HasSuffix(key, "mode") {
			base = 8
		}
		n, err := strconv.ParseUint(device[key], base, 32)
		if err != nil {
			return api.Errorf(api.BadRequest, "Invalid value for device option %q: %q", key, device[key])
		}
		*options[key] = uint32(n)
	}
	return nil
}
