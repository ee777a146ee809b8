package api

// ForwardTargetKey is the configuration key of a forward's default target, which receives all traffic that no port
// specification matches. Its value is like NetworkForwardPort.TargetAddress.
const ForwardTargetKey = "target_address"

// ForwardRedundantRouteKey is the boolean configuration key by which a user declares that the router leads a forward's listen
// address to a member that is up. It matters only for an address outside the members' subnets. Incus does not have this key.
const ForwardRedundantRouteKey = "redundant_route"

// NetworkForwardPort is a port specification of a forward.
type NetworkForwardPort struct {
	Description string `json:"description" yaml:"description"`
	// Protocol is tcp or udp.
	Protocol string `json:"protocol" yaml:"protocol"`
	// ListenPort is a list of ports and ranges, such as "80,8000-8010".
	ListenPort string `json:"listen_port" yaml:"listen_port"`
	// TargetPort is empty to leave the port unchanged, one port, or as many as ListenPort.
	TargetPort string `json:"target_port" yaml:"target_port"`
	// TargetAddress is an IP address. A request may name an instance of its project instead, whose address is then stored.
	TargetAddress string `json:"target_address" yaml:"target_address"`
	// SNAT gives connections that the target opens from a target port the listen address and port.
	SNAT bool `json:"snat" yaml:"snat"`
}

// NetworkForwardPut is the writable part of a forward.
type NetworkForwardPut struct {
	Description string               `json:"description" yaml:"description"`
	Config      ConfigMap            `json:"config" yaml:"config"`
	Ports       []NetworkForwardPort `json:"ports" yaml:"ports"`
}

// NetworkForwardsPost is the request for a new forward.
type NetworkForwardsPost struct {
	NetworkForwardPut `yaml:",inline"`
	ListenAddress     string `json:"listen_address" yaml:"listen_address"`
}

// NetworkForward forwards the traffic for an external address to addresses in a bridge's subnet.
type NetworkForward struct {
	NetworkForwardPut `yaml:",inline"`
	ListenAddress     string `json:"listen_address" yaml:"listen_address"`
	// Location is the member that the forward belongs to; empty for a cluster-wide forward.
	Location string `json:"location" yaml:"location"`
	// AnnouncedBy is the member that holds the address of a cluster-wide forward, if any. Incus does not have this field.
	AnnouncedBy string `json:"announced_by,omitempty" yaml:"announced_by,omitempty"`
	// TargetInstances has the URL of the instance at each target address of an overlay. Incus does not have this field.
	TargetInstances map[string]string `json:"target_instances,omitempty" yaml:"target_instances,omitempty"`
	// DeadTargets are the target addresses of an overlay whose instance or NIC was deleted. A new port specification replaces one
	// with such a target if they share a listen port. Incus does not have this field.
	DeadTargets []string `json:"dead_targets,omitempty" yaml:"dead_targets,omitempty"`
}
