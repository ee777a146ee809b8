package info

import (
	"fmt"
	"io"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

// printResources prints the hardware of a host, with blank lines between sections. Empty sections are omitted.
func printResources(w io.Writer, r *api.Resources) {
	o := outline{w: w}
	gap := func() { fmt.Fprintln(w) }
	if r.System != (api.ResourcesSystem{}) {
		o.section("System", func(o outline) { writeSystem(o, r.System) })
		gap()
	}
	o.section("Load", func(o outline) {
		o.line("Processes", fmt.Sprint(r.Load.Processes))
		o.line("Average", fmt.Sprintf("%.2f %.2f %.2f", r.Load.Average1Min, r.Load.Average5Min, r.Load.Average10Min))
	})
	gap()
	writeCPU(o, r.CPU)
	gap()
	o.section("Memory", func(o outline) { writeMemory(o, r.Memory) })
	for _, part := range []struct {
		count int
		write func()
	}{
		{len(r.GPU.Cards), func() { writeNumbered(o, "GPU", "GPUs", "Card", r.GPU.Cards, writeDevice) }},
		{len(r.Network.Cards), func() { writeNumbered(o, "NIC", "NICs", "Card", r.Network.Cards, writeCard) }},
		{len(r.Storage.Disks), func() { writeNumbered(o, "Disk", "Disks", "Disk", r.Storage.Disks, writeDisk) }},
		{len(r.USB.Devices), func() { writeNumbered(o, "USB device", "USB devices", "Device", r.USB.Devices, writeDevice) }},
		{len(r.PCI.Devices), func() { writeNumbered(o, "PCI device", "PCI devices", "Device", r.PCI.Devices, writeDevice) }},
		{len(r.Serial.Devices), func() { writeNumbered(o, "Serial device", "Serial devices", "Device", r.Serial.Devices, writeDevice) }},
	} {
		if part.count > 0 {
			gap()
			part.write()
		}
	}
}

func writeSystem(o outline, s api.ResourcesSystem) {
	o.line("UUID", s.UUID)
	o.line("Vendor", s.Vendor)
	o.line("Product", s.Product)
	o.line("Family", s.Family)
	o.line("Version", s.Version)
	o.line("SKU", s.SKU)
	o.line("Serial", s.Serial)
	o.line("Type", s.Type)
}

func writeCPU(o outline, c api.ResourcesCPU) {
	name := "CPU"
	if len(c.Sockets) > 1 {
		name = "CPUs"
	}
	o.section(name, func(o outline) {
		o.line("Architecture", c.Architecture)
		o.line("Threads", fmt.Sprint(c.Total))
		if len(c.Sockets) == 1 {
			writeSocket(o, c.Sockets[0])
			return
		}
		for _, s := range c.Sockets {
			o.section(fmt.Sprintf("Socket %d", s.Socket), func(o outline) { writeSocket(o, s) })
		}
	})
}

func writeSocket(o outline, s api.ResourcesCPUSocket) {
	o.line("Vendor", s.Vendor)
	o.line("Name", s.Name)
	if len(s.Cache) > 0 {
		o.section("Caches", func(o outline) {
			for _, c := range s.Cache {
				o.item("Level %d (type: %s): %s", c.Level, c.Type, textfmt.Size(c.Size))
			}
		})
	}
	if len(s.Cores) > 0 {
		o.section("Cores", func(o outline) {
			for _, c := range s.Cores {
				writeCore(o, c)
			}
		})
	}
	o.line("Frequency", frequency(s))
}

func writeCore(o outline, c api.ResourcesCPUCore) {
	o.item("Core %d", c.Core)
	o.level++ // the lines belong to the list item above
	if c.Frequency > 0 {
		o.line("Frequency", fmt.Sprintf("%dMhz", c.Frequency))
	}
	o.section("Threads", func(o outline) {
		for _, t := range c.Threads {
			o.item("%d (id: %d, online: %t, NUMA node: %d)", t.Thread, t.ID, t.Online, t.NUMANode)
		}
	})
}

// frequency formats the known frequencies of a CPU.
func frequency(s api.ResourcesCPUSocket) string {
	if s.Frequency == 0 {
		return ""
	}
	text := fmt.Sprintf("%dMhz", s.Frequency)
	var bounds []string
	if s.FrequencyMinimum > 0 {
		bounds = append(bounds, fmt.Sprintf("min: %dMhz", s.FrequencyMinimum))
	}
	if s.FrequencyTurbo > 0 {
		bounds = append(bounds, fmt.Sprintf("max: %dMhz", s.FrequencyTurbo))
	}
	if len(bounds) > 0 {
		text += " (" + strings.Join(bounds, ", ") + ")"
	}
	return text
}

func writeMemory(o outline, m api.ResourcesMemory) {
	if m.HugepagesTotal > 0 {
		o.section("Hugepages", func(o outline) { writeMemoryUsage(o, m.HugepagesUsed, m.HugepagesTotal) })
	}
	if len(m.Nodes) > 1 {
		o.section("NUMA nodes", func(o outline) {
			for _, n := range m.Nodes {
				o.section(fmt.Sprintf("Node %d", n.NUMANode), func(o outline) {
					if n.HugepagesTotal > 0 {
						o.section("Hugepages", func(o outline) { writeMemoryUsage(o, n.HugepagesUsed, n.HugepagesTotal) })
					}
					writeMemoryUsage(o, n.Used, n.Total)
				})
			}
		})
	}
	writeMemoryUsage(o, m.Used, m.Total)
}

// writeMemoryUsage writes free, used and total memory. used may briefly exceed total, because they are sampled
// separately.
func writeMemoryUsage(o outline, used, total uint64) {
	o.line("Free", textfmt.Size(total-min(used, total)))
	o.line("Used", textfmt.Size(used))
	o.line("Total", textfmt.Size(total))
}

// nameWithID returns "name (id)", or whichever of the two is known.
func nameWithID(name, id string) string {
	switch {
	case name == "":
		return id
	case id == "":
		return name
	}
	return name + " (" + id + ")"
}

func writeDevice(o outline, d api.ResourcesDevice) {
	o.line("NUMA node", fmt.Sprint(d.NUMANode))
	o.line("Vendor", nameWithID(d.Vendor, d.VendorID))
	o.line("Product", nameWithID(d.Product, d.ProductID))
	o.line("PCI address", d.PCIAddress)
	o.line("Driver", d.Driver)
}

func writeCard(o outline, c api.ResourcesNetworkCard) {
	o.line("NUMA node", fmt.Sprint(c.NUMANode))
	o.line("Vendor", c.VendorID)
	o.line("Product", c.ProductID)
	o.line("PCI address", c.PCIAddress)
	o.line("Driver", nameWithID(c.Driver, c.DriverVersion))
	if len(c.Ports) > 0 {
		o.section("Ports", func(o outline) {
			for _, p := range c.Ports {
				writePort(o, p)
			}
		})
	}
}

func writePort(o outline, p api.ResourcesNetworkPort) {
	o.item("Port %d (%s)", p.Port, p.Protocol)
	o.level++
	o.line("ID", p.ID)
	o.line("Address", p.Address)
	o.line("Link detected", strings.ToLower(cli.YesNo(p.LinkDetected)))
	if p.LinkSpeed > 0 {
		speed := fmt.Sprintf("%dMbit/s", p.LinkSpeed)
		if p.LinkDuplex != "" {
			speed += " (" + p.LinkDuplex + " duplex)"
		}
		o.line("Link speed", speed)
	}
}

func writeDisk(o outline, d api.ResourcesStorageDisk) {
	o.line("NUMA node", fmt.Sprint(d.NUMANode))
	o.line("ID", d.ID)
	o.line("Device", d.Device)
	o.line("Model", d.Model)
	o.line("Serial", d.Serial)
	o.line("Type", d.Type)
	o.line("Size", textfmt.Size(d.Size))
	if d.RPM > 0 {
		o.line("RPM", fmt.Sprint(d.RPM))
	}
	o.line("Read-Only", fmt.Sprint(d.ReadOnly))
	o.line("Removable", fmt.Sprint(d.Removable))
	if len(d.Partitions) > 0 {
		o.section("Partitions", func(o outline) {
			for _, p := range d.Partitions {
				o.item("Partition %d", p.Partition)
				o := outline{o.w, o.level + 1}
				o.line("ID", p.ID)
				o.line("Device", p.Device)
				o.line("Read-Only", fmt.Sprint(p.ReadOnly))
				o.line("Size", textfmt.Size(p.Size))
			}
		})
	}
}
