package api

// ExtensionInstanceParts is the fields of InstanceParts, and NewVolumes and KeepRunning of InstancePersistPost. A server without it
// ignores them, so a client must check for it.
const ExtensionInstanceParts = "instance_parts"

// InstanceParts are created together with a new instance from an image, or an empty one. If one of them fails, the operation deletes
// the instance and the other parts. Incus does not have them.
type InstanceParts struct {
	// NewVolumes are created on the instance's member. A disk of the request must name each of them.
	NewVolumes []NewVolume `json:"new_volumes,omitempty" yaml:"new_volumes,omitempty"`
	// ForwardedPorts lead to the instance.
	ForwardedPorts []ForwardedPort `json:"forwarded_ports,omitempty" yaml:"forwarded_ports,omitempty"`
	// CheckedProxies are names of proxy devices. The request is refused if the instance's member lacks the listen address of one, or
	// if the instance is to start and a port of one is in use.
	CheckedProxies []string `json:"checked_proxies,omitempty" yaml:"checked_proxies,omitempty"`
	// SSHKeys are appended to /root/.ssh/authorized_keys. An application container is refused.
	SSHKeys []string `json:"ssh_keys,omitempty" yaml:"ssh_keys,omitempty"`
}

// NeedsExtension reports whether a server without ExtensionInstanceParts would leave out a part. It would merely skip the checks of
// CheckedProxies.
func (p InstanceParts) NeedsExtension() bool {
	return len(p.NewVolumes)+len(p.ForwardedPorts)+len(p.SSHKeys) > 0
}

// A NewVolume is a custom volume that a request creates for a disk. The request is refused if the volume exists.
type NewVolume struct {
	Pool        string `json:"pool" yaml:"pool"`
	Name        string `json:"name" yaml:"name"`
	Description string `json:"description,omitempty" yaml:"description,omitempty"`
	// Size is the pool's volume.size by default. If the project's disk limit refuses that, it is the size of the root disk, and at
	// most 1GiB if no disk mounts the whole volume.
	Size string `json:"size,omitempty" yaml:"size,omitempty"`
}

// A ForwardedPort is a new entry of a forward on an overlay. The forward is created if it is missing.
type ForwardedPort struct {
	Network       string `json:"network" yaml:"network"`
	ListenAddress string `json:"listen_address" yaml:"listen_address"`
	// Protocol, ListenPort and TargetPort are those of a NetworkForwardPort.
	Protocol   string `json:"protocol" yaml:"protocol"`
	ListenPort string `json:"listen_port" yaml:"listen_port"`
	TargetPort string `json:"target_port,omitempty" yaml:"target_port,omitempty"`
}
