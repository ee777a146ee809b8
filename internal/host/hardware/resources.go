// Package hardware describes the host that the daemon runs on, by the files in /proc and /sys.
//
// A value that the kernel does not have stays empty. It is an error only if the memory or the CPUs cannot be
// read. The result has serial numbers, and the caller decides who may see them. The package knows nothing of the rest
// of the daemon.
package hardware

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"incusd/api"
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
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names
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

const cpuDir = "sys/devices/system/cpu"

func (r reader) cpu() (api.ResourcesCPU, error) {
	out := api.ResourcesCPU{Architecture: Architecture(), Sockets: []api.ResourcesCPUSocket{}}
	proc, err := r.proc()
	if err != nil {
		return out, err
	}
	infos, err := proc.CPUInfo()
	if err != nil {
		return out, err
	}
	names := r.list(cpuDir)
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }) // cpu2 before cpu10
	isolated := parseCPUList(r.text(cpuDir, "isolated"))
	sockets := map[uint64]*api.ResourcesCPUSocket{}
	for _, name := range names {
		id, err := strconv.ParseUint(strings.TrimPrefix(name, "cpu"), 10, 32)
		if err != nil || !strings.HasPrefix(name, "cpu") {
			continue
		}
		number := r.number(cpuDir, name, "topology", "physical_package_id")
		socket, ok := sockets[number]
		if !ok {
			socket = r.socket(name, number, infos)
			sockets[number] = socket
		}
		addThread(socket, r.number(cpuDir, name, "topology", "core_id"), r.number(cpuDir, name, "topology", "die_id"), api.ResourcesCPUThread{
			ID: int64(id), NUMANode: r.node(cpuDir, name), Online: r.text(cpuDir, name, "online") != "0", Isolated: isolated[id],
		})
		out.Total++
	}
	for _, socket := range sockets {
		out.Sockets = append(out.Sockets, *socket)
	}
	slices.SortFunc(out.Sockets, func(a, b api.ResourcesCPUSocket) int { return int(a.Socket) - int(b.Socket) })
	return out, nil
}

// parseCPUList reads a list such as "0-2,5".
func parseCPUList(text string) map[uint64]bool {
	out := map[uint64]bool{}
	for part := range strings.SplitSeq(text, ",") {
		first, last, isRange := strings.Cut(strings.TrimSpace(part), "-")
		from, err := strconv.ParseUint(first, 10, 16)
		if err != nil {
			continue
		}
		to := from
		if isRange {
			if to, err = strconv.ParseUint(last, 10, 16); err != nil {
				continue
			}
		}
		for n := from; n <= to; n++ {
			out[n] = true
		}
	}
	return out
}

// node returns the NUMA node in the directory of a CPU.
func (r reader) node(parts ...string) uint64 {
	for _, name := range r.list(parts...) {
		if n, err := strconv.ParseUint(strings.TrimPrefix(name, "node"), 10, 32); err == nil && strings.HasPrefix(name, "node") {
			return n
		}
	}
	return 0
}

func (r reader) socket(cpu string, number uint64, infos []procfs.CPUInfo) *api.ResourcesCPUSocket {
	s := &api.ResourcesCPUSocket{
		Socket: number, Cores: []api.ResourcesCPUCore{},
		FrequencyMinimum: r.number(cpuDir, cpu, "cpufreq", "cpuinfo_min_freq") / 1000,
		FrequencyTurbo:   r.number(cpuDir, cpu, "cpufreq", "cpuinfo_max_freq") / 1000,
	}
	for _, info := range infos {
		if info.PhysicalID == strconv.FormatUint(number, 10) || info.PhysicalID == "" {
			s.Name = info.ModelName
			s.Vendor = info.VendorID
			s.Frequency = uint64(info.CPUMHz)
			break
		}
	}
	for _, name := range r.list(cpuDir, cpu, "cache") {
		if !strings.HasPrefix(name, "index") {
			continue
		}
		kib, _ := strconv.ParseUint(strings.TrimSuffix(r.text(cpuDir, cpu, "cache", name, "size"), "K"), 10, 64)
		s.Cache = append(s.Cache, api.ResourcesCPUCache{
			Level: r.number(cpuDir, cpu, "cache", name, "level"), Type: r.text(cpuDir, cpu, "cache", name, "type"), Size: kib << 10,
		})
	}
	return s
}

func addThread(s *api.ResourcesCPUSocket, core, die uint64, thread api.ResourcesCPUThread) {
	for i := range s.Cores {
		if s.Cores[i].Core == core && s.Cores[i].Die == die {
			thread.Thread = uint64(len(s.Cores[i].Threads))
			s.Cores[i].Threads = append(s.Cores[i].Threads, thread)
			return
		}
	}
	s.Cores = append(s.Cores, api.ResourcesCPUCore{Core: core, Die: die, Threads: []api.ResourcesCPUThread{thread}})
}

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

func (r reader) network() api.ResourcesNetwork {
	out := api.ResourcesNetwork{Cards: []api.ResourcesNetworkCard{}}
	const dir = "sys/class/net"
	for _, name := range r.list(dir) {
		device := r.linkTarget(dir, name, "device")
		if device == "" {
			continue // not a piece of hardware
		}
		out.Cards = append(out.Cards, api.ResourcesNetworkCard{
			Driver: r.linkTarget(dir, name, "device", "driver"), NUMANode: r.numa(dir, name, "device"), PCIAddress: pciAddress(device),
			VendorID:  r.id(dir, name, "device", "vendor"),
			ProductID: r.id(dir, name, "device", "device"),
			Ports: []api.ResourcesNetworkPort{{
				ID: name, Address: r.text(dir, name, "address"), Port: r.number(dir, name, "dev_port"), Protocol: "ethernet",
				LinkDetected: r.text(dir, name, "carrier") == "1", LinkSpeed: r.number(dir, name, "speed"), LinkDuplex: r.text(dir, name, "duplex"),
			}},
		})
		out.Total++
	}
	return out
}

// numa returns the NUMA node of a device. The kernel has -1 for it on a host with one node only.
func (r reader) numa(parts ...string) uint64 { return r.number(append(parts, "numa_node")...) }

// pciAddress returns the name of a device if that is a PCI address, and otherwise "".
func pciAddress(device string) string {
	if strings.Count(device, ":") == 2 {
		return device
	}
	return ""
}

// sector is the unit of the sizes in /sys/block, in bytes.
const sector = 512

func (r reader) storage() api.ResourcesStorage {
	out := api.ResourcesStorage{Disks: []api.ResourcesStorageDisk{}}
	const dir = "sys/class/block"
	for _, name := range r.list("sys/block") {
		if r.linkTarget(dir, name) == "" || r.text("sys/block", name, "hidden") == "1" || isVirtual(name) {
			continue
		}
		disk := api.ResourcesStorageDisk{
			ID: name, Device: r.text("sys/block", name, "dev"), Model: r.text("sys/block", name, "device", "model"), Type: r.linkTarget("sys/block", name, "device", "subsystem"),
			ReadOnly: r.text("sys/block", name, "ro") == "1", Size: r.number("sys/block", name, "size") * sector,
			Removable: r.text("sys/block", name, "removable") == "1", BlockSize: r.number("sys/block", name, "queue", "physical_block_size"),
			Serial:   r.text("sys/block", name, "serial"),
			NUMANode: r.numa("sys/block", name, "device"), Partitions: []api.ResourcesStoragePartition{},
		}
		for _, part := range r.list("sys/block", name) {
			if number := r.number("sys/block", name, part, "partition"); number > 0 {
				disk.Partitions = append(disk.Partitions, api.ResourcesStoragePartition{
					ID: part, Device: r.text("sys/block", name, part, "dev"), ReadOnly: r.text("sys/block", name, part, "ro") == "1",
					Size: r.number("sys/block", name, part, "size") * sector, Partition: number,
				})
			}
		}
		out.Disks = append(out.Disks, disk)
		out.Total++
	}
	return out
}

// isVirtual reports whether a block device is backed by other devices or by memory.
func isVirtual(name string) bool {
	return slices.ContainsFunc([]string{"loop", "ram", "zram", "dm-", "md", "nbd"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// displayClass is the beginning of the PCI class of graphics cards.
const displayClass = "0x03"

func (r reader) pci() (api.ResourcesDevices, api.ResourcesGPU) {
	all, gpus := api.ResourcesDevices{Devices: []api.ResourcesDevice{}}, api.ResourcesGPU{Cards: []api.ResourcesDevice{}}
	const dir = "sys/bus/pci/devices"
	for _, name := range r.list(dir) {
		device := api.ResourcesDevice{
			Driver: r.linkTarget(dir, name, "driver"), NUMANode: r.numa(dir, name), PCIAddress: name,
			VendorID:  r.id(dir, name, "vendor"),
			ProductID: r.id(dir, name, "device"),
		}
		all.Devices = append(all.Devices, device)
		if strings.HasPrefix(r.text(dir, name, "class"), displayClass) {
			gpus.Cards = append(gpus.Cards, device)
		}
	}
	all.Total, gpus.Total = uint64(len(all.Devices)), uint64(len(gpus.Cards))
	return all, gpus
}

func (r reader) usb() api.ResourcesDevices {
	all := api.ResourcesDevices{Devices: []api.ResourcesDevice{}}
	const dir = "sys/bus/usb/devices"
	for _, name := range r.list(dir) {
		vendor := r.text(dir, name, "idVendor")
		if vendor == "" {
			continue // not a device, but an interface of one
		}
		all.Devices = append(all.Devices, api.ResourcesDevice{
			Driver: r.linkTarget(dir, name, "driver"), VendorID: vendor, Vendor: r.text(dir, name, "manufacturer"),
			ProductID: r.text(dir, name, "idProduct"), Product: r.text(dir, name, "product"),
		})
	}
	all.Total = uint64(len(all.Devices))
	return all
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
		if key, flags, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == "flags" && slices.Contains(strings.Fields(flags), "hypervisor") {
			out.Type = "virtual-machine"
			break
		}
	}
	return out
}
