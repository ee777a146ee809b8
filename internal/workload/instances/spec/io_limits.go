package spec

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/runtime"
)

// rateKeys are the I/O limit options of a disk.
var rateKeys = []string{"limits.max", "limits.read", "limits.write"}

// ioLimits returns the I/O limits of all devices. They apply per host disk, so the lowest of several wins.
func ioLimits(host Host, spec runtime.Spec, devices map[string]map[string]string, reject func(device string, err error) error) (string, error) {
	all := map[string]runtime.Rates{}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		r, err := ratesOf(devices[name])
		if err == nil && r == (runtime.Rates{}) {
			continue
		}
		var disks []string
		if err == nil {
			disks, err = disksOf(host, spec, name, devices[name])
		}
		if err != nil {
			if err := reject(name, err); err != nil {
				return "", err
			}
			continue
		}
		for _, disk := range disks {
			had := all[disk]
			all[disk] = runtime.Rates{
				ReadBytes: lowest(had.ReadBytes, r.ReadBytes), WriteBytes: lowest(had.WriteBytes, r.WriteBytes),
				ReadOps: lowest(had.ReadOps, r.ReadOps), WriteOps: lowest(had.WriteOps, r.WriteOps),
			}
		}
	}
	return runtime.Throttles(all), nil
}

// disksOf returns the host's disks behind a device. An optional device that is missing has none.
func disksOf(host Host, spec runtime.Spec, name string, device map[string]string) ([]string, error) {
	if host.RootDir == "" && device["pool"] != "" {
		return []string{"0:0"}, nil // the disk is unknown, but any disk needs the cgroup controller
	}
	if device["path"] == "/" {
		return runtime.DisksOf(spec.Root)
	}
	n := slices.IndexFunc(spec.Mounts, func(m runtime.Mount) bool { return m.Device == name })
	if n < 0 {
		return nil, nil
	}
	m := spec.Mounts[n]
	switch {
	case m.Node != nil:
		disk, err := runtime.DiskOfDevice(unix.Mkdev(m.Node.Major, m.Node.Minor))
		return []string{disk}, err
	case m.Optional && isMissing(m.Source, m.Within):
		return nil, nil
	}
	return runtime.DisksOf(m.Source)
}

func hasRates(device map[string]string) bool {
	return device["type"] == "disk" || device["type"] == "unix-block"
}

// lowest returns the lower of two limits, where 0 is unlimited.
func lowest(a, b int64) int64 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// ratesOf parses the I/O limits of a disk, such as "10MB", "50iops" or both separated by a comma.
func ratesOf(device map[string]string) (r runtime.Rates, err error) {
	if !hasRates(device) {
		return r, nil
	}
	for _, key := range rateKeys {
		for part := range strings.SplitSeq(device[key], ",") {
			part = strings.TrimSpace(part)
			if part == "" {
				continue
			}
			read, write := &r.ReadBytes, &r.WriteBytes
			var n int64
			if ops, ok := strings.CutSuffix(part, "iops"); ok {
				read, write = &r.ReadOps, &r.WriteOps
				n, err = strconv.ParseInt(ops, 10, 64)
			} else {
				n, err = api.ParseSize(strings.TrimSuffix(part, "/s"))
			}
			if err != nil {
				return r, api.Errorf(api.BadRequest, "Invalid value for device option %q: %v", key, err)
			}
			if key != "limits.write" {
				*read = n
			}
			if key != "limits.read" {
				*write = n
			}
		}
	}
	return r, nil
}

// rates returns the I/O limit options of all devices.
func rates(devices map[string]map[string]string) map[string]string {
	out := map[string]string{}
	for name, device := range devices {
		for _, key := range rateKeys {
			if hasRates(device) && device[key] != "" {
				out[name+" "+key] = device[key]
			}
		}
	}
	return out
}
