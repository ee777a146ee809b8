// Package hardware describes the host that the daemon runs on, by the files in /proc and /sys.
//
// A value that the kernel does not have stays empty. It is an error only if the memory or the CPUs cannot be
// read. The result has serial numbers, and the caller decides who may see them. The package knows nothing of the rest
// of the daemon.
package hardware

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Read describes this host. It takes some milliseconds.
func Read() (*api.Resources, error) { return reader{root: "/"}.read() }

// Memory measures the memory of this host. Caches that the kernel can reclaim count as free.
func Memory() (api.ResourcesMemory, error) { return reader{root: "/"}.memoryWithoutARC() }

// A reader describes the host whose /proc and /sys are below root.
type reader struct{ root string }

func (r reader) read() (*api.Resources, error) {
	out := &api.Resources{Serial: api.ResourcesDevices{Devices: []api.ResourcesDevice{}}}
	var cpuErr, memoryErr, loadErr error
	out.CPU, cpuErr = r.cpu()
	out.Memory, memoryErr = r.memory()
	out.Load, loadErr = r.load()
	if err := errors.Join(cpuErr, memoryErr, loadErr); err != nil {
		return nil, fmt.Errorf("read host resources: %w", err)
	}
	out.Network = r.network()
	out.Storage = r.storage()
	out.System = r.system()
	out.PCI, out.GPU = r.pci()
	out.USB = r.usb()
	return out, nil
}

// text returns the contents of a small file, or "" if it is missing.
func (r reader) text(parts ...string) string {
	data, err := os.ReadFile(filepath.Join(append([]string{r.root}, parts...)...))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(data))
}

func (r reader) number(parts ...string) uint64 {
	n, err := strconv.ParseUint(r.text(parts...), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// id returns the number of a vendor or product, in hexadecimal digits.
func (r reader) id(parts ...string) string { return strings.TrimPrefix(r.text(parts...), "0x") }

// list returns the names in a directory, in order.
func (r reader) list(parts ...string) []string {
	entries, err := os.ReadDir(filepath.Join(append([]string{r.root}, parts...)...))
	if err != nil {
		return nil
	}
	return collect.Map(entries, os.DirEntry.Name)
}

// linkTarget returns the base name of a symbolic link's target, or "" if there is no link.
func (r reader) linkTarget(parts ...string) string {
	to, err := os.Readlink(filepath.Join(append([]string{r.root}, parts...)...))
	if err != nil {
		return ""
	}
	return filepath.Base(to)
}

func (r reader) proc() (procfs.FS, error) { return procfs.NewFS(filepath.Join(r.root, "proc")) }

func (r reader) memory() (api.ResourcesMemory, error) {
	out := api.ResourcesMemory{Nodes: []api.ResourcesMemoryNode{}}
	proc, err := r.proc()
	if err != nil {
		return out, err
	}
	info, err := proc.Meminfo()
	if err != nil {
		return out, err
	}
	bytes := func(n *uint64) uint64 {
		if n == nil {
			return 0
		}
		return *n
	}
	out.Total = bytes(info.MemTotalBytes)
	free := bytes(info.MemAvailableBytes)
	if info.MemAvailableBytes == nil {
		free = bytes(info.MemFreeBytes)
	}
	out.Used = out.Total - min(free, out.Total)
	out.HugepagesSize = bytes(info.HugepagesizeBytes)
	out.HugepagesTotal = bytes(info.HugePagesTotal) * out.HugepagesSize
	out.HugepagesUsed = (bytes(info.HugePagesTotal) - min(bytes(info.HugePagesFree), bytes(info.HugePagesTotal))) * out.HugepagesSize
	return out, nil
}

// memoryWithoutARC is memory with the cache of ZFS above its minimum as free. MemAvailable leaves that out.
func (r reader) memoryWithoutARC() (api.ResourcesMemory, error) {
	stats := map[string]uint64{}
	for line := range strings.Lines(r.text("proc/spl/kstat/zfs/arcstats")) {
		if fields := strings.Fields(line); len(fields) == 3 { // name, type, value
			stats[fields[0]], _ = strconv.ParseUint(fields[2], 10, 64)
		}
	}
	out, err := r.memory()
	out.Used -= min(out.Used, stats["size"]-min(stats["size"], stats["c_min"]))
	return out, err
}

func (r reader) load() (api.ResourcesLoad, error) {
	proc, err := r.proc()
	if err != nil {
		return api.ResourcesLoad{}, err
	}
	load, err := proc.LoadAvg()
	if err != nil {
		return api.ResourcesLoad{}, err
	}
	out := api.ResourcesLoad{Average1Min: load.Load1, Average5Min: load.Load5, Average10Min: load.Load15}
	for _, name := range r.list("proc") {
		if _, err := strconv.ParseUint(name, 10, 32); err == nil {
			out.Processes++
		}
	}
	return out, nil
}

func (r reader) system() api.ResourcesSystem {
	const dir = "sys/class/dmi/id"
	out := api.ResourcesSystem{
		UUID: r.text(dir, "product_uuid"), Vendor: r.text(dir, "sys_vendor"), Product: r.text(dir, "product_name"),
		Family: r.text(dir, "product_family"), Version: r.text(dir, "product_version"), SKU: r.text(dir, "product_sku"),
		Serial: r.text(dir, "product_serial"), Type: "physical",
	}
	// In a virtual machine the CPU has the flag "hypervisor".
	for line := range strings.Lines(r.text("proc", "cpuinfo")) {
		key, flags, ok := strings.Cut(line, ":")
		if ok && strings.TrimSpace(key) == "flags" && slices.Contains(strings.Fields(flags), "hypervisor") {
			out.Type = "virtual-machine"
			break
		}
	}
	return out
}
