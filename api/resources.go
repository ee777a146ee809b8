package api

// Resources describes the hardware of a host: GET /1.0/resources. Lists are never null.
type Resources struct {
	CPU     ResourcesCPU     `json:"cpu" yaml:"cpu"`
	Memory  ResourcesMemory  `json:"memory" yaml:"memory"`
	GPU     ResourcesGPU     `json:"gpu" yaml:"gpu"`
	Network ResourcesNetwork `json:"network" yaml:"network"`
	Storage ResourcesStorage `json:"storage" yaml:"storage"`
	USB     ResourcesDevices `json:"usb" yaml:"usb"`
	PCI     ResourcesDevices `json:"pci" yaml:"pci"`
	System  ResourcesSystem  `json:"system" yaml:"system"`
	Load    ResourcesLoad    `json:"load" yaml:"load"`
	Serial  ResourcesDevices `json:"serial" yaml:"serial"`
}

// ResourcesCPU describes all CPUs.
type ResourcesCPU struct {
	Architecture string               `json:"architecture" yaml:"architecture"`
	Sockets      []ResourcesCPUSocket `json:"sockets" yaml:"sockets"`
	// Total is the number of threads.
	Total uint64 `json:"total" yaml:"total"`
}

// ResourcesCPUSocket is one CPU socket. Frequencies are in MHz, 0 if they are not known.
type ResourcesCPUSocket struct {
	Name             string              `json:"name,omitempty" yaml:"name,omitempty"`
	Vendor           string              `json:"vendor,omitempty" yaml:"vendor,omitempty"`
	Socket           uint64              `json:"socket" yaml:"socket"`
	Cache            []ResourcesCPUCache `json:"cache,omitempty" yaml:"cache,omitempty"`
	Cores            []ResourcesCPUCore  `json:"cores" yaml:"cores"`
	Frequency        uint64              `json:"frequency,omitempty" yaml:"frequency,omitempty"`
	FrequencyMinimum uint64              `json:"frequency_minimum,omitempty" yaml:"frequency_minimum,omitempty"`
	FrequencyTurbo   uint64              `json:"frequency_turbo,omitempty" yaml:"frequency_turbo,omitempty"`
}

// ResourcesCPUCache is a CPU cache. Its size is in bytes.
type ResourcesCPUCache struct {
	Level uint64 `json:"level" yaml:"level"`
	Type  string `json:"type" yaml:"type"`
	Size  uint64 `json:"size" yaml:"size"`
}

// ResourcesCPUCore is one core.
type ResourcesCPUCore struct {
	Core      uint64               `json:"core" yaml:"core"`
	Die       uint64               `json:"die" yaml:"die"`
	Threads   []ResourcesCPUThread `json:"threads" yaml:"threads"`
	Frequency uint64               `json:"frequency,omitempty" yaml:"frequency,omitempty"`
}

// ResourcesCPUThread is one thread of a core.
type ResourcesCPUThread struct {
	ID       int64  `json:"id" yaml:"id"`
	NUMANode uint64 `json:"numa_node" yaml:"numa_node"`
	Thread   uint64 `json:"thread" yaml:"thread"`
	Online   bool   `json:"online" yaml:"online"`
	Isolated bool   `json:"isolated" yaml:"isolated"`
}

// ResourcesMemory describes the memory, in bytes.
type ResourcesMemory struct {
	Nodes          []ResourcesMemoryNode `json:"nodes" yaml:"nodes"`
	HugepagesTotal uint64                `json:"hugepages_total" yaml:"hugepages_total"`
	HugepagesUsed  uint64                `json:"hugepages_used" yaml:"hugepages_used"`
	HugepagesSize  uint64                `json:"hugepages_size" yaml:"hugepages_size"`
	Used           uint64                `json:"used" yaml:"used"`
	Total          uint64                `json:"total" yaml:"total"`
}

// ResourcesMemoryNode is the memory of one NUMA node, in bytes.
type ResourcesMemoryNode struct {
	NUMANode       uint64 `json:"numa_node" yaml:"numa_node"`
	HugepagesUsed  uint64 `json:"hugepages_used" yaml:"hugepages_used"`
	HugepagesTotal uint64 `json:"hugepages_total" yaml:"hugepages_total"`
	Used           uint64 `json:"used" yaml:"used"`
	Total          uint64 `json:"total" yaml:"total"`
}

// ResourcesGPU has all graphics cards.
type ResourcesGPU struct {
	Cards []ResourcesDevice `json:"cards" yaml:"cards"`
	Total uint64            `json:"total" yaml:"total"`
}

// ResourcesNetwork has all network cards.
type ResourcesNetwork struct {
	Cards []ResourcesNetworkCard `json:"cards" yaml:"cards"`
	Total uint64                 `json:"total" yaml:"total"`
}

// ResourcesNetworkCard is one network card.
type ResourcesNetworkCard struct {
	Driver        string                 `json:"driver,omitempty" yaml:"driver,omitempty"`
	DriverVersion string                 `json:"driver_version,omitempty" yaml:"driver_version,omitempty"`
	Ports         []ResourcesNetworkPort `json:"ports" yaml:"ports"`
	NUMANode      uint64                 `json:"numa_node" yaml:"numa_node"`
	PCIAddress    string                 `json:"pci_address,omitempty" yaml:"pci_address,omitempty"`
	VendorID      string                 `json:"vendor_id,omitempty" yaml:"vendor_id,omitempty"`
	ProductID     string                 `json:"product_id,omitempty" yaml:"product_id,omitempty"`
}

// ResourcesNetworkPort is one port of a card. LinkSpeed is in Mbit/s.
type ResourcesNetworkPort struct {
	ID           string `json:"id" yaml:"id"`
	Address      string `json:"address,omitempty" yaml:"address,omitempty"`
	Port         uint64 `json:"port" yaml:"port"`
	Protocol     string `json:"protocol" yaml:"protocol"`
	LinkDetected bool   `json:"link_detected" yaml:"link_detected"`
	LinkSpeed    uint64 `json:"link_speed,omitempty" yaml:"link_speed,omitempty"`
	LinkDuplex   string `json:"link_duplex,omitempty" yaml:"link_duplex,omitempty"`
}

// ResourcesStorage has all disks.
type ResourcesStorage struct {
	Disks []ResourcesStorageDisk `json:"disks" yaml:"disks"`
	Total uint64                 `json:"total" yaml:"total"`
}

// ResourcesStorageDisk is one disk. Sizes are in bytes.
type ResourcesStorageDisk struct {
	ID         string                      `json:"id" yaml:"id"`
	Device     string                      `json:"device" yaml:"device"`
	Model      string                      `json:"model,omitempty" yaml:"model,omitempty"`
	Type       string                      `json:"type,omitempty" yaml:"type,omitempty"`
	ReadOnly   bool                        `json:"read_only" yaml:"read_only"`
	Size       uint64                      `json:"size" yaml:"size"`
	Removable  bool                        `json:"removable" yaml:"removable"`
	BlockSize  uint64                      `json:"block_size" yaml:"block_size"`
	RPM        uint64                      `json:"rpm" yaml:"rpm"`
	Serial     string                      `json:"serial,omitempty" yaml:"serial,omitempty"`
	NUMANode   uint64                      `json:"numa_node" yaml:"numa_node"`
	Partitions []ResourcesStoragePartition `json:"partitions" yaml:"partitions"`
}

// ResourcesStoragePartition is one partition of a disk. Its size is in bytes.
type ResourcesStoragePartition struct {
	ID        string `json:"id" yaml:"id"`
	Device    string `json:"device" yaml:"device"`
	ReadOnly  bool   `json:"read_only" yaml:"read_only"`
	Size      uint64 `json:"size" yaml:"size"`
	Partition uint64 `json:"partition" yaml:"partition"`
}

// ResourcesDevices has all devices of a bus.
type ResourcesDevices struct {
	Devices []ResourcesDevice `json:"devices" yaml:"devices"`
	Total   uint64            `json:"total" yaml:"total"`
}

// ResourcesDevice is a device of a bus.
type ResourcesDevice struct {
	Driver     string `json:"driver" yaml:"driver"`
	NUMANode   uint64 `json:"numa_node" yaml:"numa_node"`
	PCIAddress string `json:"pci_address,omitempty" yaml:"pci_address,omitempty"`
	VendorID   string `json:"vendor_id" yaml:"vendor_id"`
	Vendor     string `json:"vendor" yaml:"vendor"`
	ProductID  string `json:"product_id" yaml:"product_id"`
	Product    string `json:"product" yaml:"product"`
}

// ResourcesSystem is the firmware's description of the host.
type ResourcesSystem struct {
	UUID    string `json:"uuid" yaml:"uuid"`
	Vendor  string `json:"vendor" yaml:"vendor"`
	Product string `json:"product" yaml:"product"`
	Family  string `json:"family" yaml:"family"`
	Version string `json:"version" yaml:"version"`
	SKU     string `json:"sku" yaml:"sku"`
	Serial  string `json:"serial" yaml:"serial"`
	// Type is "physical" or "virtual-machine".
	Type string `json:"type" yaml:"type"`
}

// ResourcesLoad has capitalised names in JSON, as the protocol has them.
type ResourcesLoad struct {
	Average1Min  float64
	Average5Min  float64
	Average10Min float64
	Processes    int
}
