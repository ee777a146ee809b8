package schema

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/config/schedule"
	"incusd/internal/shared/yamltext"
)

// The types in this file have the error texts of Incus, where it has one.

var positive = keys.Checked("integer ≥ 1", func(value string) error {
	if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < 1 {
		return fmt.Errorf("Invalid value for an integer %q: must be at least 1", value)
	}
	return nil
})

// id accepts the IDs of users and groups.
var id = keys.Checked("integer ≥ 0", func(value string) error {
	if _, err := strconv.ParseUint(value, 10, 32); err != nil {
		return fmt.Errorf("Invalid value for uint32 %q: %w", value, errors.Unwrap(err))
	}
	return nil
})

var size = keys.Checked("size", func(value string) error {
	_, err := parseSize(value)
	return err
}).In(keys.FormatSize)

var name = keys.Checked("name", api.ValidateName)

var absolutePath = keys.Checked("absolute path", func(value string) error {
	if !path.IsAbs(value) {
		return fmt.Errorf("Invalid value %q: expected an absolute path", value)
	}
	return nil
})

// parseRange reads a number, or a range such as 1000-1999, of unsigned integers of that many bits.
func parseRange(value string, bits int) (first, last uint64, ok bool) {
	low, high, isRange := strings.Cut(value, "-")
	if !isRange {
		high = low
	}
	first, firstErr := strconv.ParseUint(low, 10, bits)
	last, lastErr := strconv.ParseUint(high, 10, bits)
	return first, last, firstErr == nil && lastErr == nil && first <= last
}

var idRanges = keys.StrictList("list of IDs and ranges, such as `1000-1999`", keys.Checked("", func(value string) error {
	if _, _, ok := parseRange(value, 32); !ok {
		return fmt.Errorf("Invalid value %q: expected a number or a range, such as 1000-1999", value)
	}
	return nil
}))

// uplinkSubnet accepts a subnet of an uplink network, such as lan:10.0.0.0/24.
var uplinkSubnet = keys.Checked("", func(value string) error {
	uplink, subnet, ok := strings.Cut(value, ":")
	if _, err := netip.ParsePrefix(subnet); !ok || uplink == "" || err != nil {
		return fmt.Errorf("Invalid value %q: expected UPLINK:SUBNET, such as lan:10.0.0.0/24", value)
	}
	return nil
})

var encoded = keys.Checked("base64", func(value string) error {
	if _, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "=\r\n")); err != nil {
		return errors.New("Invalid value: not valid base64")
	}
	return nil
})

var yamlDocument = keys.Checked("YAML", func(value string) error {
	if err := yamltext.Unmarshal([]byte(value), new(any)); err != nil {
		return fmt.Errorf("Invalid value: not valid YAML: %w", err)
	}
	return nil
}).In(keys.FormatLines)

// cloudConfig accepts any input of cloud-init, but requires YAML after the first line "#cloud-config".
var cloudConfig = keys.Checked("", func(value string) error {
	if first, _, _ := strings.Cut(value, "\n"); strings.TrimSpace(first) != "#cloud-config" {
		return nil
	}
	_, err := yamlDocument.Parse(value)
	return err
}).In(keys.FormatLines)

// cpuSet accepts single CPUs and ranges of CPUs, such as 0-3,5.
var cpuSet = keys.Checked("", func(value string) error {
	seen := map[uint64]bool{}
	for part := range strings.SplitSeq(value, ",") {
		first, last, ok := parseRange(strings.TrimSpace(part), 16)
		if !ok {
			return errors.New("Invalid CPU limit syntax")
		}
		for cpu := first; cpu <= last; cpu++ {
			if seen[cpu] {
				return errors.New("Cannot define CPU multiple times")
			}
			seen[cpu] = true
		}
	}
	return nil
})

var topology = regexp.MustCompile(`^(sockets|cores|threads)=[1-9][0-9]{0,3}$`)

// cpus accepts a number of CPUs, a set of CPUs, or the topology of a virtual machine.
var cpus = keys.Checked("count, such as `2`, or CPU set, such as `0-3,7`", func(value string) error {
	parts := strings.Split(value, ",")
	if !slices.ContainsFunc(parts, func(part string) bool { return !topology.MatchString(part) }) {
		return nil
	}
	if n, err := strconv.ParseUint(value, 10, 32); err == nil && n == 0 {
		return errors.New("Invalid CPU limit syntax")
	}
	_, err := cpuSet.Parse(value)
	return err
})

// allowance accepts a share of the CPU time, such as 50%, or a part of a period, such as 25ms/100ms.
var allowance = keys.Checked("weight, such as `50%`, or quota, such as `25ms/100ms`", func(value string) error {
	if percent, ok := strings.CutSuffix(value, "%"); ok {
		if n, err := strconv.ParseUint(percent, 10, 16); err == nil && n > 0 {
			return nil
		}
		return fmt.Errorf("Invalid allowance: %s", value)
	}
	piece, period, _ := strings.Cut(value, "/")
	for _, part := range []string{piece, period} {
		digits, ok := strings.CutSuffix(part, "ms")
		if n, err := strconv.ParseUint(digits, 10, 32); !ok || err != nil || n == 0 {
			return fmt.Errorf("Invalid allowance: %s", value)
		}
	}
	return nil
})

// memory accepts a size, or a share of the host's memory.
var memory = keys.Checked("size, or share of the host's memory, such as `25%`", func(value string) error {
	if percent, ok := strings.CutSuffix(value, "%"); ok {
		switch n, err := strconv.ParseUint(percent, 10, 16); {
		case err != nil || n > 100:
			return fmt.Errorf("Invalid value: %s", value)
		case n == 0:
			return errors.New("Memory limit can't be 0%")
		}
		return nil
	}
	n, err := parseSize(value)
	if err == nil && n == 0 {
		return errors.New("Memory limit can't be 0")
	}
	return err
}).In(keys.FormatMemory)

var kernelLimit = keys.Matching("number, `unlimited`, or soft and hard limit, such as `1024:4096`",
	`^(unlimited|[0-9]+)(:(unlimited|[0-9]+))?$`, "Invalid value %q: expected SOFT:HARD, each a number or unlimited")

// idMap accepts lines such as "both 1000 1000" or "uid 1000-1009 0-9".
var idMap = keys.Checked("lines such as `both 1000 1000` or `uid 50-59 500-509`", func(value string) error {
	for text := range strings.Lines(value) {
		fields := strings.Fields(text)
		if len(fields) == 0 {
			continue
		}
		invalid := fmt.Errorf("Failed to get ID map: Invalid ID map line: %s", strings.TrimSpace(text))
		if len(fields) != 3 || !slices.Contains([]string{"both", "uid", "gid"}, fields[0]) {
			return invalid
		}
		hostFirst, hostLast, hostOK := parseRange(fields[1], 32)
		first, last, ok := parseRange(fields[2], 32)
		if !hostOK || !ok {
			return invalid
		}
		if hostLast-hostFirst != last-first {
			return fmt.Errorf("Failed to get ID map: The ID map ranges are of different sizes: %s", strings.TrimSpace(text))
		}
	}
	return nil
}).In(keys.FormatLines)

var snapshotSchedule = keys.Checked("cron expressions and aliases", func(value string) error {
	_, err := schedule.ParseSchedule(value, "")
	return err
}).In(keys.FormatSchedule)

var macAddress = regexp.MustCompile(`^[0-9a-fA-F]{2}(:[0-9a-fA-F]{2}){5}$`)

var mac = keys.Checked("MAC address", func(value string) error {
	if !macAddress.MatchString(value) {
		return errors.New("Invalid MAC address, must be 6 bytes of hex separated by colons")
	}
	return nil
})

var interfaceName = keys.Checked("interface name", func(value string) error {
	if len(value) < 2 || len(value) > 15 || value == ".." || strings.ContainsAny(value, "/: \t\n") {
		return fmt.Errorf("Invalid interface name %q: expected 2 to 15 characters without spaces, colons or slashes", value)
	}
	return nil
})

// hostInterfaceName is for an interface that is named in firewall rules.
var hostInterfaceName = keys.Matching("interface name", `^([-\w][-.\w]|\.[-\w])[-.\w]{0,13}$`,
	"Invalid interface name %q: expected 2 to 15 letters, digits, dots, hyphens or underscores")

// address accepts an address of an IP version, with or without a prefix length.
func address(version int) keys.Type {
	return keys.Checked(fmt.Sprintf("IPv%d address", version), func(value string) error {
		ip, err := netip.ParseAddr(value)
		if net, netErr := netip.ParsePrefix(value); netErr == nil {
			ip = net.Addr()
			err = nil
		}
		if err != nil || ip.Is4() != (version == 4) {
			return fmt.Errorf("Invalid IP address %q", value)
		}
		return nil
	})
}

func addressOr(version int, words ...string) keys.Type {
	return keys.Either(address(version), keys.OneOf(words...))
}

func subnets(version int) keys.Type {
	return keys.StrictList("list of subnets", keys.Checked("", func(value string) error {
		if net, err := netip.ParsePrefix(value); err != nil || net.Addr().Is4() != (version == 4) {
			return fmt.Errorf("Invalid subnet %q: expected ADDRESS/BITS", value)
		}
		return nil
	}))
}

// throughput accepts bytes in a second, operations in a second such as 50iops, or both.
var throughput = keys.Checked("`10MB` per second, `50iops`, or both as a list", func(value string) error {
	for part := range strings.SplitSeq(value, ",") {
		part = strings.TrimSpace(part)
		digits, isIOPS := strings.CutSuffix(part, "iops")
		if isIOPS && !keys.Count.Accepts(digits) || !isIOPS && !size.Accepts(strings.TrimSuffix(part, "/s")) {
			return fmt.Errorf("Invalid value: %s", value)
		}
	}
	return nil
})

var (
	bitRate      = keys.Matching("bit rate, such as `100Mbit`", `^[0-9]{1,18}([kMGTPE]?bit|[KMGTPE]ibit)?$`, "Invalid value: %s")
	fileMode     = keys.Matching("octal mode", `^[0-7]{3,4}$`, "Invalid value %q: expected an octal file mode, such as 0660")
	deviceID     = keys.Matching("", `^[0-9a-fA-F]{4}$`, "Invalid value %q: expected four hexadecimal digits")
	kernelModule = keys.Matching("", `^\w[\w-]*$`, "Invalid kernel module name %q")
	pciAddress   = keys.Matching("", `^([0-9a-fA-F]{4}:)?[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-9a-fA-F]$`,
		"Invalid PCI address %q: expected the form 0000:00:01.0")
)
