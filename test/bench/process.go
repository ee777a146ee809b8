package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// cpuTimes returns the CPU time that each process has used.
func cpuTimes(pids ...int) ([]time.Duration, error) {
	var times []time.Duration
	for _, pid := range pids {
		var used unix.Timespec
		clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) computes it; /proc has a resolution of only 10 ms
		if err := unix.ClockGettime(clock, &used); err != nil {
			return nil, fmt.Errorf("read the CPU time of process %d: %w", pid, err)
		}
		times = append(times, time.Duration(used.Nano()))
	}
	return times, nil
}

// totalCPU returns the sum of cpuTimes.
func totalCPU(pids ...int) (total time.Duration, err error) {
	times, err := cpuTimes(pids...)
	for _, t := range times {
		total += t
	}
	return total, err
}

// resident returns the resident set size of a process, in bytes.
func resident(pid int) (int64, error) {
	return readSize(fmt.Sprintf("/proc/%d/status", pid), "VmRSS:")
}

// memory records the resident set size of each process.
func (c *column) memory(row string, pids ...int) error {
	for _, pid := range pids {
		size, err := resident(pid)
		if err != nil {
			return err
		}
		c.bytes(row, size)
	}
	return nil
}

// memoryGrowth returns how far the resident set size of a process rises while run runs.
func memoryGrowth(pid int, run func() error) (int64, error) {
	const resetPeak = "5"
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0); err != nil {
		return 0, err
	}
	before, err := resident(pid)
	if err == nil {
		err = run()
	}
	if err != nil {
		return 0, err
	}
	peak, err := readSize(fmt.Sprintf("/proc/%d/status", pid), "VmHWM:")
	return max(0, peak-before), err
}

// monitorMemory returns the total proportional set size of the LXC monitors that have a file below dir open, such
// as their log, in bytes.
func monitorMemory(dir string) (total int64) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, file := range files {
		title, _ := os.ReadFile(file) // the process may have exited
		if bytes.HasPrefix(title, []byte("[lxc monitor]")) && hasOpen(filepath.Dir(file), dir) {
			size, _ := readSize(filepath.Join(filepath.Dir(file), "smaps_rollup"), "Pss:")
			total += size
		}
	}
	return total
}

// hasOpen reports whether a process, given by its directory in /proc, has a file below dir open.
func hasOpen(process, dir string) bool {
	fds, _ := filepath.Glob(process + "/fd/*") // the pattern is valid
	return slices.ContainsFunc(fds, func(fd string) bool {
		path, _ := os.Readlink(fd) // it may have been closed
		return strings.HasPrefix(path, dir+"/")
	})
}

// readSize returns a field of a file in /proc that is given in kB, in bytes.
func readSize(file, field string) (int64, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, field); ok {
			kib, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
			return kib << 10, err
		}
	}
	return 0, fmt.Errorf("%s has no field %s", file, field)
}
