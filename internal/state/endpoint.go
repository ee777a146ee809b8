package state

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// An Endpoint is an interface on an overlay: a NIC of an instance or, if InstanceID is empty, a member's own interface,
// from which its host reaches remote containers. Its addresses and its name are unique on the network. They do not change
// when the instance changes its member. Command version 3 introduced it.
type Endpoint struct {
	NetworkID  string `json:"network_id"`
	InstanceID string `json:"instance_id,omitempty"`
	Device     string `json:"device,omitempty"`
	MemberID   string `json:"member_id"`
	// Name is the lower-case DNS name, without the domain; empty for none.
	Name string `json:"name,omitempty"`
	// HWAddr is lower-case. It is empty until the owner has assigned one to a NIC that a profile has added.
	HWAddr string `json:"hwaddr,omitempty"`
	// IPv4 and IPv6 are empty if the network assigns no such address.
	IPv4 string `json:"ipv4,omitempty"`
	IPv6 string `json:"ipv6,omitempty"`
	// FormerIPv4 and FormerIPv6 are the addresses before the network's addressing was last changed. A rollback restores them.
	FormerIPv4 string `json:"former_ipv4,omitempty"`
	FormerIPv6 string `json:"former_ipv6,omitempty"`
	// Reserved has, separated by spaces, the NIC's earlier addresses in the run of its container that began at ReservedSince.
	// The container may use them until it renews its lease, so they stay reserved.
	Reserved      string    `json:"held,omitempty"`
	ReservedSince time.Time `json:"held_since,omitzero"`
	// Problem says why the endpoint is incomplete: its network was rolled back, or its instance is a copy that shares a value
	// with another. It prevents the start, and is reevaluated at every change of the instance.
	Problem string `json:"problem,omitempty"`
}

var endpointTable = &table[Endpoint]{
	name:  "endpoint",
	topic: topicEntities,
	indexes: []index[Endpoint]{
		{name: primary, key: (*Endpoint).Key},
		{name: "network", key: func(e *Endpoint) string { return e.NetworkID }, many: true},
		{name: "instance", key: func(e *Endpoint) string { return e.InstanceID }, many: true},
		{name: "claim", keys: (*Endpoint).claims},
	},
	derive:  func(tx *transaction, e *Endpoint, _ int) { tx.changedEndpoints = append(tx.changedEndpoints, e.Key()) },
	member:  custom[Endpoint]("followNetwork", "allocateNICs"),
	network: custom[Endpoint]("followNetwork"),
}

// Key identifies the endpoint among those of all networks.
func (e *Endpoint) Key() string {
	if e.InstanceID == "" {
		return hostKey(e.NetworkID, e.MemberID)
	}
	return e.InstanceID + separator + e.Device
}

func hostKey(networkID, memberID string) string { return separator + networkID + separator + memberID }

// claims returns a key for each value that is unique on the network. Names, MAC and IP addresses never look alike.
func (e *Endpoint) claims() []string {
	var keys []string
	for _, value := range append(strings.Fields(e.Reserved), e.Name, e.HWAddr, e.IPv4, e.IPv6) {
		if key := claimKey(e.NetworkID, value); value != "" && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// reservedIn returns the addresses of Reserved if the run of the instance that may use them continues.
func (e *Endpoint) reservedIn(i *Instance) []string {
	if !i.Running || !e.ReservedSince.Equal(i.LastUsedAt) {
		return nil
	}
	return strings.Fields(e.Reserved)
}

func claimKey(networkID, value string) string { return networkID + separator + value }

// Endpoint returns the endpoint with that Key.
func (v *View) Endpoint(key string) (*Endpoint, bool) { return endpointTable.get(v.txn, primary, key) }

// EndpointOf returns the endpoint of a NIC, if it is on an overlay.
func (v *View) EndpointOf(instanceID, device string) (*Endpoint, bool) {
	return v.Endpoint(instanceID + separator + device)
}

// HostEndpoint returns a member's own endpoint on an overlay. It lacks an address while the subnet is exhausted.
func (v *View) HostEndpoint(networkID, memberID string) (*Endpoint, bool) {
	return v.Endpoint(hostKey(networkID, memberID))
}

// EndpointAt returns the endpoint that has an address on an overlay.
func (v *View) EndpointAt(networkID string, address netip.Addr) (*Endpoint, bool) {
	return v.EndpointWith(networkID, address.String())
}

// EndpointWith returns the endpoint that has a DNS name, a MAC address or an IP address, in canonical form, on an overlay.
func (v *View) EndpointWith(networkID, value string) (*Endpoint, bool) {
	return endpointTable.get(v.txn, "claim", claimKey(networkID, value))
}

// Endpoints returns the endpoints of an overlay, by Key.
func (v *View) Endpoints(networkID string) []*Endpoint {
	return endpointTable.list(v.txn, "network", networkID)
}

// InstanceEndpoints returns the endpoints of an instance, by device.
func (v *View) InstanceEndpoints(instanceID string) []*Endpoint {
	return endpointTable.list(v.txn, "instance", instanceID)
}

// HasIncompleteEndpoint reports whether an endpoint of an instance has a Problem.
func (v *View) HasIncompleteEndpoint(instanceID string) bool {
	return slices.ContainsFunc(v.InstanceEndpoints(instanceID), func(e *Endpoint) bool { return e.Problem != "" })
}

// ChangedEndpoints is like ChangedEntities, for the keys of endpoints.
func (v *View) ChangedEndpoints(old *View) (keys []string, known bool) {
	if old == nil {
		return nil, false
	}
	return v.endpointChanges.since(old.endpointChanges)
}
