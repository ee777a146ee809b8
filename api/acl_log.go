package api

import "time"

// NetworkACLLogEntry is a packet that a logged rule or default has matched. The log of an ACL has one entry per line, in JSON.
type NetworkACLLogEntry struct {
	Time time.Time `json:"time" yaml:"time"`
	// Protocol is tcp, udp, icmp, icmp6, or a number.
	Protocol        string `json:"proto" yaml:"proto"`
	Source          string `json:"src" yaml:"src"`
	Destination     string `json:"dst" yaml:"dst"`
	SourcePort      string `json:"src_port,omitempty" yaml:"src_port,omitempty"`
	DestinationPort string `json:"dst_port,omitempty" yaml:"dst_port,omitempty"`
	ICMPType        string `json:"icmp_type,omitempty" yaml:"icmp_type,omitempty"`
	ICMPCode        string `json:"icmp_code,omitempty" yaml:"icmp_code,omitempty"`
	// Action is allow, drop or reject.
	Action string `json:"action" yaml:"action"`
	// Direction is ingress or egress, as seen from Instance. Instance and Project are empty once the instance is deleted.
	Direction string `json:"direction" yaml:"direction"`
	Instance  string `json:"instance,omitempty" yaml:"instance,omitempty"`
	Project   string `json:"project,omitempty" yaml:"project,omitempty"`
}
