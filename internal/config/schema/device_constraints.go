package schema

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"incusd/api"
)

// combined has, by type of device, the functions that check the options of a device together: whether one is missing,
// and whether some exclude each other.
var combined = map[string]func(device map[string]string) error{
	"nic":          checkNIC,
	"disk":         checkDisk,
	"proxy":        CheckProxy,
	"unix-char":    checkUnix,
	"unix-block":   checkUnix,
	"unix-hotplug": needsOne("A unix-hotplug device", "vendorid", "productid", "pci"),
	"infiniband":   needsAll("An infiniband device", "nictype", "parent"),
	"pci":          needsAll("A pci device", "address"),
}

func needsAll(what string, names ...string) func(map[string]string) error {
	return func(device map[string]string) error {
		for _, name := range names {
			if device[name] == "" {
				return fmt.Errorf("%s requires %q", what, name)
			}
		}
		return nil
	}
}

func needsOne(what string, names ...string) func(map[string]string) error {
	return func(device map[string]string) error {
		if !slices.ContainsFunc(names, func(name string) bool { return device[name] != "" }) {
			return fmt.Errorf("%s requires one of %s", what, strings.Join(names, ", "))
		}
		return nil
	}
}

func checkNIC(device map[string]string) error {
	nicType := device["nictype"]
	_, known := nicTypes[nicType]
	switch {
	case device["network"] != "" && nicType != "":
		return errors.New(`Cannot use "nictype" property in conjunction with "network" property`)
	case device["network"] != "":
		return nil
	case nicType == "":
		return errors.New(`A nic requires "network" (the name of a managed network) or "nictype"`)
	case !known:
		return fmt.Errorf("Invalid nictype %q; expected one of %s", nicType, names(nicTypes))
	case device["parent"] == "" && slices.Contains([]string{"bridged", "macvlan", "physical", "sriov"}, nicType):
		return fmt.Errorf(`A nic of type %q requires "parent"`, nicType)
	}
	return nil
}

// generatedSources has the sources of disks that are neither volumes nor paths of the host.
var generatedSources = []string{"cloud-init:config", "agent:config", "tmpfs:", "tmpfs-overlay:"}

func checkDisk(device map[string]string) error {
	source, pool := device["source"], device["pool"]
	isRoot := device["path"] == "/"
	isGenerated := slices.Contains(generatedSources, source)
	isRemote := strings.HasPrefix(source, "ceph:") || strings.HasPrefix(source, "cephfs:")
	switch {
	case isRoot && source != "":
		return errors.New(`Root disk entry may not have a "source" property set`)
	case isRoot && pool == "":
		return errors.New(`Root disk entry must have a "pool" property set`)
	case !isRoot && source == "":
		return errors.New(`Disk entry is missing the required "source" or "path" property`)
	case pool != "" && path.IsAbs(source):
		return errors.New("Storage volumes cannot be specified as absolute paths")
	case pool == "" && !isGenerated && !isRemote && !path.IsAbs(source):
		return errors.New(`Source path must be absolute for local sources; a storage volume also requires "pool"`)
	case pool != "" && device["shift"] != "":
		return errors.New(`The "shift" property cannot be used with custom storage volumes (set "security.shifted=true" on the volume instead)`)
	case pool != "" && device["backups.exclude"] != "":
		return errors.New(`Only a disk with a host path can have "backups.exclude"; set that key on the volume or the instance instead`)
	case device["security.setuid"] != "" && !path.IsAbs(source):
		return errors.New(`Only a disk with a host path can have "security.setuid"`)
	case device["size"] != "" && !isRoot && !strings.HasPrefix(source, "tmpfs"):
		return errors.New("Only root or tmpfs disks can have a size quota")
	case strings.HasPrefix(source, "tmpfs") && pool == "" && device["limits.max"]+device["limits.read"]+device["limits.write"] != "":
		return errors.New("A tmpfs disk cannot have I/O limits, because it is not on a block device")
	case device["size.state"] != "" && !isRoot:
		return errors.New("Only the root disk may have a migration size quota")
	case device["required"] != "" && device["optional"] != "":
		return errors.New(`Cannot use both "required" and deprecated "optional" properties at the same time`)
	case isOn(device["recursive"]) && isOn(device["readonly"]):
		return errors.New("Recursive read-only bind-mounts aren't currently supported by the kernel")
	}
	return nil
}

func checkUnix(device map[string]string) error {
	if device["source"] == "" && device["path"] == "" {
		return errors.New(`Unix device entry is missing the required "source" or "path" property`)
	}
	if (device["major"] == "") != (device["minor"] == "") {
		return errors.New("Both major and minor must be supplied for a Unix device")
	}
	return nil
}

func isOn(value string) bool {
	on, _ := api.ParseBool(value)
	return on
}
