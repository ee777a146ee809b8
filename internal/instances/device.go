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
	"incusd/internal/raftstore/state"
	"incusd/internal/runtime"
)

// kept are the keys of devices that containers are given. Others promise something that would be missing silently.
var kept = map[string][]string{
	"root": {"type", "path", "pool", "size", "limits.read", "limits.write", "limits.max"}, // the disk with the container's own files
	"disk": {
		"type", "path", "source", "pool", "size", "readonly", "recursive", "shift", "required", "optional", "attached", "propagation", "raw.mount.options", "initial.uid", "initial.gid", "initial.mode",
		"limits.read", "limits.write", "limits.max",
	},
	"unix-char":  {"type", "source", "path", "major", "minor", "uid", "gid", "mode", "required"},
	"unix-block": {"type", "source", "path", "major", "minor", "uid", "gid", "mode", "required", "limits.read", "limits.write"},
	"nic": {
		"type", "name", "network", "nictype", "parent", "hwaddr", "host_name", "mtu", "attached", "connected", "mode", "queue.tx.length",
		"ipv4.address", "ipv6.address", "ipv4.routes", "ipv6.routes", "limits.ingress", "limits.egress", "limits.max",
		"security.mac_filtering", "security.ipv4_filtering", "security.ipv6_filtering", "security.port_isolation",
	},
}

// addDevice adds a device to a container, or refuses it.
func addDevice(view *raftstore.View, spec *runtime.Spec, i *state.Instance, name string, device map[string]string) error {
	refused := func(what string) error { return refuseDevice(i, name, what) }
	known := kept[device["type"]]
	if device["type"] == "disk" && device["path"] == "/" {
		known = kept["root"]
	}
	switch {
	case device["type"] == "none":
		return nil
	case known == nil:
		return refused(fmt.Sprintf("devices of type %q", device["type"]))
	}
	for _, key := range slices.Sorted(maps.Keys(device)) {
		onlyInMemory := strings.HasPrefix(key, "initial.") && device["source"] != "tmpfs:"
		if (!slices.Contains(known, key) || onlyInMemory) && !strings.HasPrefix(key, "user.") {
			return refused(fmt.Sprintf("%ss with the key %q", device["type"], key))
		}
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
		if m.Memory == nil && !filepath.IsAbs(m.Source) {
			return refused(fmt.Sprintf("disks with the source %q", m.Source))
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
	switch device["propagation"] {
	case "", "private", "rprivate":
	case "slave", "rslave":
		m.Follow = true
	default:
		return m, api.Errorf(api.NotImplemented, "This version gives containers no disks with propagation=%s", device["propagation"]).WithHint("private and slave are possible")
	}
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
