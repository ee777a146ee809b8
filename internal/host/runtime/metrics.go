package runtime

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A Metric is a number about a running container, with the protocol's name behind "incus_". Labels are pairs of names and
// values.
type Metric struct {
	Name   string
	Labels []string
	Value  float64
}

// Metrics measures a container, apart from its disks; nothing if it does not run.
func (r *Runtime) Metrics(name string) ([]Metric, error) {
	u, err := r.Usage(name)
	if err != nil || u.PID == 0 {
		return nil, err
	}
	g, err := cgroupsOf(int(u.PID))
	if err != nil {
		return nil, fmt.Errorf("collect container metrics: %w", err)
	}
	all := []Metric{
		{"boot_time_seconds", nil, float64(u.StartedAt.Unix())},
		{"time_seconds", nil, float64(time.Now().Unix())},
		{"procs_total", nil, float64(u.Processes)},
		{"cpu_effective_total", nil, math.Ceil(float64(u.CPU.AllocatedTime) / float64(time.Second))},
	}
	all = append(all, g.cpuTimes()...)
	all = append(all, g.memoryMetrics(u.Memory)...)
	all = append(all, g.diskMetrics()...)
	return append(all, networkMetrics(u.Network)...), nil
}

// numbers reads a file of the container that has a name and a number in each line.
func (g cgroups) numbers(controller, v1, v2 string) map[string]float64 {
	all := map[string]float64{}
	for line := range strings.Lines(g.text(controller, v1, v2)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if n, err := strconv.ParseFloat(value, 64); err == nil {
			all[key] = n
		}
	}
	return all
}

func (g cgroups) cpuTimes() []Metric {
	n := g.numbers("cpuacct", "cpuacct.stat", "cpu.stat")
	user, system := n["user_usec"]/1e6, n["system_usec"]/1e6
	if _, old := g.v1["cpuacct"]; old {
		user, system = n["user"]/100, n["system"]/100 // ticks have 10 milliseconds wherever Go runs
	}
	return []Metric{
		{"cpu_seconds_total", []string{"cpu", "0", "mode", "system"}, system},
		{"cpu_seconds_total", []string{"cpu", "0", "mode", "user"}, user},
	}
}

// memoryFiles are the names of the numbers in memory.stat: those of version 1, which count what is below, and those of
// version 2.
var memoryFiles = map[string][2]string{
	"Cached": {"total_cache", "file"}, "Active_anon": {"total_active_anon", "active_anon"},
	"Active_file":   {"total_active_file", "active_file"},
	"Inactive_anon": {"total_inactive_anon", "inactive_anon"}, "Inactive_file": {"total_inactive_file", "inactive_file"},
	"Mapped": {"total_mapped_file", "file_mapped"}, "Dirty": {"total_dirty", "file_dirty"}, "Writeback": {"total_writeback", "file_writeback"},
	"Shmem": {"total_shmem", "shmem"}, "Unevictable": {"total_unevictable", "unevictable"},
}

func (g cgroups) memoryMetrics(m api.InstanceStateMemory) []Metric {
	version := 1
	if _, old := g.v1["memory"]; old {
		version = 0
	}
	n := g.numbers("memory", "memory.stat", "memory.stat")
	bytes := map[string]float64{"MemTotal": float64(m.Total), "MemFree": float64(max(m.Total-m.Usage, 0)), "Swap": float64(m.SwapUsage)}
	for name, keys := range memoryFiles {
		bytes[name] = n[keys[version]]
	}
	bytes["MemAvailable"] = min(bytes["MemFree"]+bytes["Cached"], bytes["MemTotal"])
	bytes["Active"] = bytes["Active_anon"] + bytes["Active_file"]
	bytes["Inactive"] = bytes["Inactive_anon"] + bytes["Inactive_file"]
	all := collect.Map(slices.Sorted(maps.Keys(bytes)), func(name string) Metric {
		return Metric{"memory_" + name + "_bytes", nil, bytes[name]}
	})
	kills := g.numbers("memory", "memory.oom_control", "memory.events")["oom_kill"]
	return append(all, Metric{"memory_OOM_kills_total", nil, kills})
}

// diskMetrics says what the container has read from and written to the host's disks.
func (g cgroups) diskMetrics() (all []Metric) {
	names := map[string]string{
		"rbytes": "disk_read_bytes_total", "rios": "disk_reads_completed_total",
		"wbytes": "disk_written_bytes_total", "wios": "disk_writes_completed_total",
	}
	add := func(device, key, value string) {
		n, err := strconv.ParseFloat(value, 64)
		if names[key] != "" && err == nil {
			all = append(all, Metric{names[key], []string{"device", diskName(device)}, n})
		}
	}
	if _, old := g.v1["blkio"]; !old {
		for line := range strings.Lines(g.text("io", "", "io.stat")) {
			fields := strings.Fields(line)
			for _, field := range fields[min(1, len(fields)):] {
				key, value, _ := strings.Cut(field, "=")
				add(fields[0], key, value)
			}
		}
		return all
	}
	for file, keys := range map[string]map[string]string{
		"blkio.throttle.io_service_bytes_recursive": {"Read": "rbytes", "Write": "wbytes"},
		"blkio.throttle.io_serviced_recursive":      {"Read": "rios", "Write": "wios"},
	} {
		for line := range strings.Lines(g.text("blkio", file, "")) {
			if fields := strings.Fields(line); len(fields) == 3 {
				add(fields[0], keys[fields[1]], fields[2])
			}
		}
	}
	return all
}

// diskName returns the name of a block device such as 8:0.
func diskName(number string) string {
	target, err := os.Readlink("/sys/dev/block/" + number)
	if err != nil {
		return number
	}
	return filepath.Base(target)
}

func networkMetrics(interfaces map[string]api.InstanceStateNetwork) (all []Metric) {
	for _, name := range slices.Sorted(maps.Keys(interfaces)) {
		c, device := interfaces[name].Counters, []string{"device", name}
		all = append(all,
			Metric{"network_receive_bytes_total", device, float64(c.BytesReceived)},
			Metric{"network_transmit_bytes_total", device, float64(c.BytesSent)},
			Metric{"network_receive_packets_total", device, float64(c.PacketsReceived)},
			Metric{"network_transmit_packets_total", device, float64(c.PacketsSent)},
			Metric{"network_receive_errs_total", device, float64(c.ErrorsReceived)},
			Metric{"network_transmit_errs_total", device, float64(c.ErrorsSent)},
			Metric{"network_receive_drop_total", device, float64(c.PacketsDroppedInbound)},
			Metric{"network_transmit_drop_total", device, float64(c.PacketsDroppedOutbound)})
	}
	return all
}
