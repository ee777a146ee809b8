package format

// Origin relates an archive to the cluster that wrote it. Incus and releases up to 0.3.0 neither write nor read it.
type Origin struct {
	// ID is that of the instance or volume.
	ID string `yaml:"id,omitempty"`
	// Snapshots has, for each snapshot that was itself copied or imported, the IDs of the parents that it came from.
	Snapshots map[string][]string `yaml:"snapshots,omitempty"`
	// Addresses has the addresses of the NICs on overlay networks, by device.
	Addresses map[string][]string `yaml:"addresses,omitempty"`
}
