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
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/config/schedule"
	"incusd/yamltext"
)

// A rule checks a value that is not empty. Its error says why the value is refused, in the words of the protocol if it
// has some.
type rule func(value string) error

// of judges a value, which may be empty.
func (r rule) of(value string) error {
	if value == "" {
		return nil
	}
	return r(value)
}

// anything accepts every text.
func anything(string) error { return nil }

func boolean(value string) error {
	if _, ok := api.ParseBool(value); !ok {
		return fmt.Errorf("Invalid value for a boolean %q", value)
	}
	return nil
}

// number accepts whole numbers of 64 bits, negative ones too.
func number(value string) error {
	if _, err := strconv.ParseInt(value, 10, 64); err != nil {
		return fmt.Errorf("Invalid value for an integer %q", value)
	}
	return nil
}

func positive(value string) error {
	if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < 1 {
		return fmt.Errorf("Invalid value for an integer %q: must be at least 1", value)
	}
	return nil
}

// id accepts the IDs of users and groups.
func id(value string) error {
	if _, err := strconv.ParseUint(value, 10, 32); err != nil {
		return fmt.Errorf("Invalid value for uint32 %q: %w", value, errors.Unwrap(err))
	}
	return nil
}

// count accepts whole numbers from 0 that fit into 32 bits.
func count(value string) error {
	if _, err := strconv.ParseUint(value, 10, 32); err != nil {
		return fmt.Errorf("Invalid value for an integer %q: must be at least 0", value)
	}
	return nil
}

// between accepts whole numbers from low to high.
func between(low, high int64) rule {
	return func(value string) error {
		n, err := strconv.ParseInt(value, 10, 64)
		switch {
		case err != nil:
			return fmt.Errorf("Invalid value for an integer %q", value)
		case n < low || n > high:
			return fmt.Errorf("Invalid value for a limit %q. Must be between %d and %d", value, low, high)
		}
		return nil
	}
}

func size(value string) error {
	_, err := api.ParseSize(value)
	return err
}

func oneOf(allowed ...string) rule {
	return func(value string) error {
		if !slices.Contains(allowed, value) {
			return fmt.Errorf("Invalid value %q (not one of %v)", value, allowed)
		}
		return nil
	}
}

// either accepts a value that one of the rules accepts.
func either(rules ...rule) rule {
	return func(value string) error {
		if slices.ContainsFunc(rules, func(r rule) bool { return r(value) == nil }) {
			return nil
		}
		return fmt.Errorf("%q isn't a valid value", value)
	}
}

// listOf accepts a list with commas, and possibly blanks, between the parts.
func listOf(one rule) rule {
	return func(value string) error {
		for part := range strings.SplitSeq(value, ",") {
			if part = strings.TrimSpace(part); part == "" {
				return fmt.Errorf("Invalid value %q: the list has an empty element", value)
			}
			if err := one(part); err != nil {
				return err
			}
		}
		return nil
	}
}

func name(value string) error { return api.ValidateName(value) }

func absolutePath(value string) error {
	if !path.IsAbs(value) {
		return fmt.Errorf("Invalid value %q: expected an absolute path", value)
	}
	return nil
}

// idRange accepts one ID or several, such as 1000-1999.
func idRange(value string) error {
	low, high, isRange := strings.Cut(value, "-")
	if !isRange {
		high = low
	}
	first, err := strconv.ParseUint(low, 10, 32)
	last, err2 := strconv.ParseUint(high, 10, 32)
	if err != nil || err2 != nil || first > last {
		return fmt.Errorf("Invalid value %q: expected a number or a range, such as 1000-1999", value)
	}
	return nil
}

// uplinkSubnet accepts a subnet of an uplink network, such as lan:10.0.0.0/24.
func uplinkSubnet(value string) error {
	uplink, subnet, ok := strings.Cut(value, ":")
	if _, err := netip.ParsePrefix(subnet); !ok || uplink == "" || err != nil {
		return fmt.Errorf("Invalid value %q: expected UPLINK:SUBNET, such as lan:10.0.0.0/24", value)
	}
	return nil
}

// server is the rule of a server configuration key. A project may have a value of its own for that key.
func server(key string) rule {
	return func(value string) error {
		_, err := config.Validate(nil, map[string]string{key: value})
		return err
	}
}

func expiry(value string) error {
	_, err := api.Expiry(value, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
	return err
}

func line(value string) error {
	if strings.ContainsAny(value, "\n\r\x00") {
		return errors.New("Environment variables cannot contain line breaks")
	}
	return nil
}

func encoded(value string) error {
	if _, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "=\r\n")); err != nil {
		return errors.New("Invalid value: not valid base64")
	}
	return nil
}

func document(value string) error {
	if err := yamltext.Unmarshal([]byte(value), new(any)); err != nil {
		return fmt.Errorf("Invalid value: not valid YAML: %w", err)
	}
	return nil
}

// cloudConfig accepts what cloud-init reads. If the first line says that it is YAML, it must be.
func cloudConfig(value string) error {
	if first, _, _ := strings.Cut(value, "\n"); strings.TrimSpace(first) != "#cloud-config" {
		return nil
	}
	return document(value)
}

// cpuSet accepts single CPUs and ranges of CPUs, such as 0-3,5.
func cpuSet(value string) error {
	seen := map[uint64]bool{}
	for part := range strings.SplitSeq(value, ",") {
		low, high, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			high = low
		}
		first, err := strconv.ParseUint(low, 10, 16)
		last, err2 := strconv.ParseUint(high, 10, 16)
		if err != nil || err2 != nil || first > last {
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
}

var topology = regexp.MustCompile(`^(sockets|cores|threads)=[1-9][0-9]{0,3}$`)

// cpus accepts a number of CPUs, a set of CPUs, or the topology of a virtual machine.
func cpus(value string) error {
	parts := strings.Split(value, ",")
	if !slices.ContainsFunc(parts, func(part string) bool { return !topology.MatchString(part) }) {
		return nil
	}
	if n, err := strconv.ParseUint(value, 10, 32); err == nil && n == 0 {
		return errors.New("Invalid CPU limit syntax")
	}
	return cpuSet(value)
}

// allowance accepts a share of the CPU time, such as 50%, or a part of a period, such as 25ms/100ms.
func allowance(value string) error {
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
}

// memory accepts a size, or a share of the machine's memory.
func memory(value string) error {
	if percent, ok := strings.CutSuffix(value, "%"); ok {
		switch n, err := strconv.ParseUint(percent, 10, 16); {
		case err != nil || n > 100:
			return fmt.Errorf("Invalid value: %s", value)
		case n == 0:
			return errors.New("Memory limit can't be 0%")
		}
		return nil
	}
	n, err := api.ParseSize(value)
	if err == nil && n == 0 {
		return errors.New("Memory limit can't be 0")
	}
	return err
}

var rlimit = regexp.MustCompile(`^(unlimited|[0-9]+)(:(unlimited|[0-9]+))?$`)

func kernelLimit(value string) error {
	if !rlimit.MatchString(value) {
		return fmt.Errorf("Invalid value %q: expected SOFT:HARD, each a number or unlimited", value)
	}
	return nil
}

// idMap accepts lines such as "both 1000 1000" or "uid 1000-1009 0-9".
func idMap(value string) error {
	for text := range strings.Lines(value) {
		fields := strings.Fields(text)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 3 || !slices.Contains([]string{"both", "uid", "gid"}, fields[0]) || idRange(fields[1]) != nil || idRange(fields[2]) != nil {
			return fmt.Errorf("Failed to get ID map: Invalid ID map line: %s", strings.TrimSpace(text))
		}
		if width(fields[1]) != width(fields[2]) {
			return fmt.Errorf("Failed to get ID map: The ID map ranges are of different sizes: %s", strings.TrimSpace(text))
		}
	}
	return nil
}

// width returns the number of IDs in a valid range, less one.
func width(ids string) uint64 {
	low, high, isRange := strings.Cut(ids, "-")
	if !isRange {
		return 0
	}
	first, _ := strconv.ParseUint(low, 10, 32)
	last, _ := strconv.ParseUint(high, 10, 32)
	return last - first
}

func snapshotSchedule(value string) error {
	_, err := schedule.ParseSchedule(value, "")
	return err
}

var macAddress = regexp.MustCompile(`^[0-9a-fA-F]{2}(:[0-9a-fA-F]{2}){5}$`)

func mac(value string) error {
	if !macAddress.MatchString(value) {
		return errors.New("Invalid MAC address, must be 6 bytes of hex separated by colons")
	}
	return nil
}

func interfaceName(value string) error {
	if len(value) < 2 || len(value) > 15 || value == ".." || strings.ContainsAny(value, "/: \t\n") {
		return fmt.Errorf("Invalid interface name %q: expected 2 to 15 characters without spaces, colons or slashes", value)
	}
	return nil
}

func address(v4 bool) rule {
	return func(value string) error {
		ip, err := netip.ParseAddr(value)
		if net, netErr := netip.ParsePrefix(value); netErr == nil {
			ip, err = net.Addr(), nil
		}
		if err != nil || ip.Is4() != v4 {
			return fmt.Errorf("Invalid IP address %q", value)
		}
		return nil
	}
}

func subnet(v4 bool) rule {
	return func(value string) error {
		if net, err := netip.ParsePrefix(value); err != nil || net.Addr().Is4() != v4 {
			return fmt.Errorf("Invalid subnet %q: expected ADDRESS/BITS", value)
		}
		return nil
	}
}

var bitRate = regexp.MustCompile(`^[0-9]{1,18}([kMGTPE]?bit|[KMGTPE]ibit)?$`)

func bits(value string) error {
	if !bitRate.MatchString(value) {
		return fmt.Errorf("Invalid value: %s", value)
	}
	return nil
}

// throughput accepts bytes in a second, operations in a second such as 50iops, or both.
func throughput(value string) error {
	for part := range strings.SplitSeq(value, ",") {
		part = strings.TrimSpace(part)
		if digits, ok := strings.CutSuffix(part, "iops"); ok {
			if err := count(digits); err != nil {
				return fmt.Errorf("Invalid value: %s", value)
			}
		} else if err := size(strings.TrimSuffix(part, "/s")); err != nil {
			return fmt.Errorf("Invalid value: %s", value)
		}
	}
	return nil
}

var pciSlot = regexp.MustCompile(`^([0-9a-fA-F]{4}:)?[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-9a-fA-F]$`)

func pciAddress(value string) error {
	if !pciSlot.MatchString(value) {
		return fmt.Errorf("Invalid PCI address %q: expected the form 0000:00:01.0", value)
	}
	return nil
}

var octal = regexp.MustCompile(`^[0-7]{3,4}$`)

func fileMode(value string) error {
	if !octal.MatchString(value) {
		return fmt.Errorf("Invalid value %q: expected an octal file mode, such as 0660", value)
	}
	return nil
}

var fourDigits = regexp.MustCompile(`^[0-9a-fA-F]{4}$`)

func deviceID(value string) error {
	if !fourDigits.MatchString(value) {
		return fmt.Errorf("Invalid value %q: expected four hexadecimal digits", value)
	}
	return nil
}

var modulePattern = regexp.MustCompile(`^\w[\w-]*$`)

func kernelModule(value string) error {
	if !modulePattern.MatchString(value) {
		return fmt.Errorf("Invalid kernel module name %q", value)
	}
	return nil
}
