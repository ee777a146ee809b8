package hardware

import (
	"slices"
	"strings"

	"incusd/api"
)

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
			ID: name, Device: r.text("sys/block", name, "dev"), Model: r.text("sys/block", name, "device", "model"),
			Type:     r.linkTarget("sys/block", name, "device", "subsystem"),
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
	return slices.ContainsFunc([]string{"loop", "ram", "zram", "dm-", "md", "nbd"}, func(prefix string) bool {
		return strings.HasPrefix(name, prefix)
	})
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
