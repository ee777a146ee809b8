package hardware

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// Facts describe the host, its kernel and its distribution. They do not change while it runs.
type Facts struct {
	Hostname                                  string
	Architectures                             []string
	Driver, DriverVersion, Firewall           string
	Kernel, KernelArchitecture, KernelVersion string
	OSName, OSVersion                         string
}

// ReadFacts reads uname(2) and os-release(5). A value that the distribution does not have stays empty.
func ReadFacts() (Facts, error) {
	var names unix.Utsname
	if err := unix.Uname(&names); err != nil {
		return Facts{}, fmt.Errorf("read kernel information: %w", err)
	}
	facts := Facts{
		Hostname:           unix.ByteSliceToString(names.Nodename[:]),
		Kernel:             unix.ByteSliceToString(names.Sysname[:]),
		KernelArchitecture: unix.ByteSliceToString(names.Machine[:]),
		KernelVersion:      unix.ByteSliceToString(names.Release[:]),
	}
	facts.Architectures = api.RunnableArchitectures(facts.KernelArchitecture)
	if data, err := os.ReadFile("/etc/os-release"); err == nil {
		facts.OSName, facts.OSVersion = parseOSRelease(data)
	}
	return facts, nil
}

// Architecture returns the name of this host's architecture, as members show it.
func Architecture() string {
	if name, ok := map[string]string{"amd64": "x86_64", "arm64": "aarch64", "386": "i686", "arm": "armv7l"}[runtime.GOARCH]; ok {
		return name
	}
	return runtime.GOARCH
}

// Architectures lists the architectures of programs that this host can run, by the kernel's names; the native one is
// first.
func Architectures() []string { return api.RunnableArchitectures(Architecture()) }

// parseOSRelease reads NAME and VERSION_ID of os-release(5).
func parseOSRelease(data []byte) (name, version string) {
	lines := bufio.NewScanner(bytes.NewReader(data))
	for lines.Scan() {
		key, value, ok := strings.Cut(lines.Text(), "=")
		if !ok {
			continue
		}
		if plain, err := strconv.Unquote(value); err == nil {
			value = plain
		}
		switch strings.TrimSpace(key) {
		case "NAME":
			name = value
		case "VERSION_ID":
			version = value
		}
	}
	return name, version
}

// State measures memory, processes and load of this host.
func State() (api.ClusterMemberState, error) {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return api.ClusterMemberState{}, fmt.Errorf("read system information: %w", err)
	}
	loads, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return api.ClusterMemberState{}, fmt.Errorf("read load averages: %w", err)
	}
	averages, err := parseLoads(loads)
	if err != nil {
		return api.ClusterMemberState{}, err
	}
	unit := uint64(max(info.Unit, 1))
	return api.ClusterMemberState{
		SysInfo: api.ClusterMemberSysInfo{
			Uptime: int64(info.Uptime), LoadAverages: averages,
			TotalRAM: uint64(info.Totalram) * unit, FreeRAM: uint64(info.Freeram) * unit,
			SharedRAM: uint64(info.Sharedram) * unit, BufferRAM: uint64(info.Bufferram) * unit,
			TotalSwap: uint64(info.Totalswap) * unit, FreeSwap: uint64(info.Freeswap) * unit,
			Processes: info.Procs,
		},
		StoragePools: map[string]api.ResourcesStoragePool{},
	}, nil
}

// parseLoads reads the three averages at the start of /proc/loadavg.
func parseLoads(data []byte) ([]float64, error) {
	fields := strings.Fields(string(data))
	if len(fields) < 3 {
		return nil, fmt.Errorf("load averages: expected 3 numbers in %q", data)
	}
	averages := make([]float64, 3)
	for i := range averages {
		value, err := strconv.ParseFloat(fields[i], 64)
		if err != nil {
			return nil, fmt.Errorf("load averages: %w", err)
		}
		averages[i] = value
	}
	return averages, nil
}
