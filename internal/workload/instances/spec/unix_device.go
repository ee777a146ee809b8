package spec

import (
	"cmp"
	"path"
	"slices"

	"incusd/api"
	"incusd/internal/host/runtime"
)

func isUnixDevice(device map[string]string) bool {
	return device["type"] == "unix-char" || device["type"] == "unix-block"
}

func unixSource(device map[string]string) string { return cmp.Or(device["source"], device["path"]) }

// addUnixDevice adds a unix-char or unix-block device to a container. Of several with one path, the first is used.
func addUnixDevice(spec *runtime.Spec, name string, device map[string]string) error {
	block := device["type"] == "unix-block"
	node, err := runtime.StatNode(unixSource(device))
	switch {
	case err == nil && node.Block != block:
		return api.Errorf(api.BadRequest, "Path specified is not a %s device", device["type"]).
			WithHint("use unix-char for character devices and unix-block for block devices")
	case err == nil, device["major"] != "" && device["minor"] != "":
	case IsOptional(device):
		return nil
	default:
		return api.Errorf(api.BadRequest, "The required device path doesn't exist and the major and minor settings are not specified").
			WithHint("%v; with required=false the device is attached when it appears", err)
	}
	node.Block, node.Mode = block, 0o660
	options := map[string]*uint32{"major": &node.Major, "minor": &node.Minor, "uid": &node.UID, "gid": &node.GID, "mode": &node.Mode}
	if err := parseNumbers(device, options); err != nil {
		return err
	}
	if node.Major >= 1<<12 || node.Minor >= 1<<20 { // the kernel would truncate them to another device's
		return api.Errorf(api.BadRequest, "Invalid device number %d:%d", node.Major, node.Minor).WithHint("the largest is 4095:1048575")
	}
	target := path.Clean(cmp.Or(device["path"], device["source"]))
	if !slices.ContainsFunc(spec.Mounts, func(m runtime.Mount) bool { return m.Node != nil && m.Target == target }) {
		spec.Mounts = append(spec.Mounts, runtime.Mount{Device: name, Source: unixSource(device), Target: target, Node: &node})
	}
	return nil
}
