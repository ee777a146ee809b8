package guard

import (
	"net/netip"
	"time"

	"incusd/internal/peer"

	"incusd/internal/state/lease"
)

// RenewEndpoint is where a guard renews its leases.
var RenewEndpoint = peer.Post[Renewal, Answer]("/internal/cluster/leases")

// A Renewal is a guard's request to a member. It names instances by ID.
type Renewal struct {
	// Promise has the sequence numbers of the leases that the member is the holder of.
	Promise map[string]uint64 `json:"promise,omitempty"`
	// Read asks for a linearizable read of these rows.
	Read []string `json:"read,omitempty"`
	// ShuttingDown comes from the daemon, and has the leases that it could not disarm for a shutdown of its host.
	ShuttingDown []string `json:"shutting_down,omitempty"`
}

// An Answer is a member's reply to a Renewal.
type Answer struct {
	// Promised has the holder's own sequence number for each lease that it has promised.
	Promised map[string]uint64 `json:"promised,omitempty"`
	// Rows omits the leases that must not be renewed by a read.
	Rows map[string]lease.Row `json:"rows,omitempty"`
}

// An Update is the daemon's request to its guard. Both always run the same executable.
type Update struct {
	Member string
	// Chain and Key are the server's certificates and its PKCS #8 key, in DER.
	Chain [][]byte
	Key   []byte
	Peers []Peer
	// Timeout is the configured one. Shortest is the shortest among that and those of the last Report; it determines how
	// soon the guard must answer.
	Timeout, Shortest lease.Timeout
	// Floating has all floating addresses of the host, by the ID of the instance that they follow.
	Floating map[string][]netip.Addr
	// Instances may omit those that are Known and have not changed.
	Instances []Instance
}

// A Peer is a member that the guard may ask.
type Peer struct {
	ID, Address, Fingerprint, Former string
	// IP is where the daemon has reached the member, if Address has a host name.
	IP netip.Addr
	// Mesh is the member's address in the cluster's mesh, if there is one.
	Mesh netip.AddrPort
	// Reader says that the member is asked for reads.
	Reader bool
}

// An Instance is the daemon's knowledge of one instance.
type Instance struct {
	ID string
	// Row may be stale if the guard has a record of the instance. It is nil if it must not be acted on.
	Row *lease.Row
	// Links has the host side of all the container's interfaces.
	Links []Link
	// Arm asks to fence the instance of a disarmed Row, and Shorten to apply Update.Timeout to an armed one.
	Arm, Shorten bool
	// Force keeps the instance on the network without a lease, until it has one again or is known to have another owner.
	Force bool
	// Stopped says that the container has no processes.
	Stopped bool
}

// A Link is an interface. The index tells it from an earlier one with the same name.
type Link struct {
	Name  string
	Index int
}

// A Report is the guard's reply to an Update. It has every instance that the guard has a record of, by ID.
type Report map[string]Status

// A Status is the state of one lease on its owner.
type Status struct {
	Record
	// Known says that an Update has described the instance to this guard.
	Known bool
	// Remaining is the time until the deadline; not positive after it.
	Remaining time.Duration
	// Command is to be proposed, unless it is the zero value.
	Command lease.Command
	// Problem says why the fence is not in effect.
	Problem string
}

// Allowed reports whether the instance may be on the network.
func (s Status) Allowed() bool { return !s.Fenced || s.Forced || s.Remaining > 0 }
