package membership

import (
	"context"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
)

// Contacts reaches other members over Raft's transport.
type Contacts interface {
	// Departed reports whether the server that was m knows that it is not a member, or is not there.
	Departed(ctx context.Context, m *state.Member) bool
	// Probe makes a new connection to the member with that ID. It fails unless that member answers.
	Probe(ctx context.Context, id string) (time.Duration, error)
}

// An Adder adds a server to Raft's configuration as a non-voter. It works on the leader only. It is harmless to add a
// server that is there already.
type Adder interface {
	AddNonvoter(ctx context.Context, id string) error
}

// A Prober connects to an address as other members would and returns the fingerprint of the certificate that is shown
// there, without trusting it. Probe calls connected before the TLS handshake, on the caller's goroutine.
type Prober interface {
	Probe(ctx context.Context, address string, connected func()) (fingerprint string, err error)
}

// Admissions admits servers to the cluster and changes members. Every member can do this. Admissions holds no state
// of its own.
type Admissions struct {
	env       controller.Env
	contacts  Contacts
	prober    Prober
	passwords *tokens.Service
	inventory Inventory
	set       Settings
}

// Inventory says which pools and networks a joining server has to make on its machine.
type Inventory interface {
	// MemberConfig lists the keys that the joining server must give. They are the ones that the member with that ID
	// has set.
	MemberConfig(view *raftstore.View, memberID string) []api.ClusterMemberConfigKey
	// JoinEntities lists the cluster's pools and networks.
	JoinEntities(view *raftstore.View, name, replaced string) []api.JoinEntity
}

// NewAdmissions returns the admissions to the cluster of env.Store.
func NewAdmissions(
	env controller.Env, contacts Contacts, prober Prober, passwords *tokens.Service, inventory Inventory, set Settings,
) *Admissions {
	return &Admissions{env: env, contacts: contacts, prober: prober, passwords: passwords, inventory: inventory, set: set.withDefaults()}
}

// A NotLeaderError says that only the leader can do this, and which member that is.
type NotLeaderError struct {
	// ID and Address are those of the leader.
	ID, Address string
}

func (e *NotLeaderError) Error() string {
	return fmt.Sprintf("only the leader can do this: the member at %s", e.Address)
}

// Unwrap gives the error a reason, for a caller that cannot go to the leader itself.
func (e *NotLeaderError) Unwrap() error { return api.Unavailable }

// readClustered returns a linearizable view. It fails with NotClustered on a standalone server.
func (s *Admissions) readClustered(ctx context.Context) (*raftstore.View, error) {
	view, err := s.env.Store.Read(ctx)
	if err == nil && !view.Cluster().Enabled {
		return nil, api.NotClustered
	}
	return view, err
}
