package runtime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Limits are a container's cgroup limits; 0 means no limit.
type Limits struct {
	Memory int64 // in bytes
	// SoftMemory lets the container use more than Memory while the host has some left.
	SoftMemory bool
	// Swap is in bytes, beside Memory; -1 forbids it.
	Swap int64
	// HugePages are in bytes, for each of HugePageSizes; -1 forbids them.
	HugePages [len(HugePageSizes)]int64
	Processes int64
	// CPUs is the set of allowed CPUs, such as 0-3,7. CPUCount is how many of them, or of all, the container gets;
	// Runtime chooses these, and balances containers across the host. CPUNodes restricts them to NUMA nodes, such as
	// 0-1, or "balanced" for the least loaded node.
	CPUs     string
	CPUCount int64
	CPUNodes string
	// CPUWeight is the relative CPU share under contention, from 1 to 10000. The default is 100.
	CPUWeight int64
	// CPUQuota is the CPU time that the container may use per CPUPeriod. Both are in microseconds.
	CPUQuota, CPUPeriod int64
	// DiskWeight is the relative I/O share under contention, from 1 to 1000. The default is 100.
	DiskWeight int64
	// Disks has the rates of disks; see Throttles.
	Disks string
}

// HugePageSizes are the huge page sizes, as cgroups name them.
var HugePageSizes = [...]string{"64KB", "1MB", "2MB", "1GB"}

// A limit is a value in a file of a cgroup.
type limit struct {
	v2                      bool
	controller, file, value string
}

// key returns the limit's key in LXC's configuration.
func (l limit) key() string {
	if l.v2 {
		return "cgroup2." + l.file
	}
	return "cgroup." + l.file
}

// choice holds the files of a limit for both cgroup versions. The controllers have the same name, except for disk I/O.
type choice struct {
	controller, what string
	v1, v2           []limit
}

// choices are the limits that are set.
func (l Limits) choices() []choice {
	var all []choice
	add := func(set bool, c choice) {
		if set {
			all = append(all, c)
		}
	}
	one := func(file string, value int64) []limit {
		return []limit{{file: file, value: strconv.FormatInt(value, 10)}}
	}
	add(l.Memory != 0 && !l.SoftMemory, choice{"memory", "memory", one("memory.limit_in_bytes", l.Memory), one("memory.max", l.Memory)})
	add(l.Memory != 0 && l.SoftMemory, choice{"memory", "memory", one("memory.soft_limit_in_bytes", l.Memory), one("memory.high", l.Memory)})
	swap := max(l.Swap, 0)
	add(l.Swap != 0, choice{"memory", "swap", one("memory.memsw.limit_in_bytes", l.Memory+swap), one("memory.swap.max", swap)})
	for i, size := range HugePageSizes {
		pages := max(l.HugePages[i], 0)
		add(l.HugePages[i] != 0,
			choice{"hugetlb", "huge pages of " + size, one("hugetlb."+size+".limit_in_bytes", pages), one("hugetlb."+size+".max", pages)})
	}
	add(l.Processes != 0, choice{"pids", "processes", one("pids.max", l.Processes), one("pids.max", l.Processes)})
	cpus := []limit{{file: "cpuset.cpus", value: l.CPUs}}
	add(l.CPUs != "", choice{"cpuset", "the CPU set", cpus, cpus})
	add(l.CPUWeight != 0, choice{"cpu", "the CPU weight", one("cpu.shares", max(l.CPUWeight*1024/100, 2)), one("cpu.weight", l.CPUWeight)})
	add(l.CPUQuota != 0, choice{
		"cpu", "CPU time", append(one("cpu.cfs_period_us", l.CPUPeriod), one("cpu.cfs_quota_us", l.CPUQuota)...),
		[]limit{{file: "cpu.max", value: fmt.Sprintf("%d %d", l.CPUQuota, l.CPUPeriod)}},
	})
	add(l.DiskWeight != 0, choice{"io", "the I/O weight", one("blkio.bfq.weight", l.DiskWeight), one("io.weight", l.DiskWeight)})
	return append(all, l.throttles()...)
}

// limits returns the cgroup files and values for this host. A limit that the host cannot enforce is an error.
func (h hierarchies) limits(l Limits) ([]limit, error) {
	if err := h.canLimit(l); err != nil {
		return nil, err
	}
	for i, size := range HugePageSizes {
		if !slices.Contains(h.hugePages, size) {
			l.HugePages[i] = 0 // the host has no pages of this size
		}
	}
	var all []limit
	for _, c := range l.choices() {
		old := c.controller
		if old == "io" {
			old = "blkio"
		}
		if _, ok := h.v1[old]; ok {
			for _, one := range c.v1 {
				one.controller = old
				all = append(all, one)
			}
		} else if !slices.Contains(h.v2Controllers, c.controller) {
			return nil, fmt.Errorf("this host cannot limit %s: its kernel has no cgroup controller %s", c.what, c.controller)
		} else if len(h.v1) > 0 {
			return nil, fmt.Errorf("this host cannot limit %s: LXC uses cgroup v1, which lacks the controller %s", c.what, c.controller)
		} else {
			for _, one := range c.v2 {
				one.v2 = true
				all = append(all, one)
			}
		}
	}
	return all, nil
}

// canLimit rejects incompatible limits.
func (h hierarchies) canLimit(l Limits) error {
	if l.CPUQuota != 0 && l.CPUPeriod == 0 {
		return errors.New("a CPU quota requires a period")
	}
	if _, old := h.v1["blkio"]; old && l.DiskWeight != 0 && !hasScheduler("bfq") {
		return errors.New("this host cannot limit the I/O weight: no disk uses the bfq scheduler")
	}
	path, old := h.v1["memory"]
	if !old || l.Swap == 0 {
		return nil
	}
	if l.Memory == 0 || l.SoftMemory {
		return errors.New("this host can limit swap only together with a hard memory limit")
	}
	if _, err := os.Stat(path + "/memory.memsw.limit_in_bytes"); err != nil {
		return errors.New("this host cannot limit swap: the kernel was booted without swapaccount=1")
	}
	return nil
}

// hasScheduler reports whether a disk of this host uses a scheduler.
func hasScheduler(name string) bool {
	files, _ := filepath.Glob("/sys/block/*/queue/scheduler")
	return slices.ContainsFunc(files, func(file string) bool {
		b, _ := os.ReadFile(file)
		return strings.Contains(string(b), "["+name+"]")
	})
}
