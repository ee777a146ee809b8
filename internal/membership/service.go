package membership

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A Store is the replicated store on any member.
type Store interface {
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
	Read(ctx context.Context) (*raftstore.View, error)
	// ID is the ID of this member.
	ID() string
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
// there, without trusting it.
type Prober interface {
	Probe(ctx context.Context, address string) (fingerprint string, err error)
}

// Admissions admits servers to the cluster and changes members. Every member can do this. Admissions holds no state
// of its own.
type Admissions struct {
	store     Store
	prober    Prober
	passwords Passwords
	inventory Inventory
	set       Settings
	now       func() time.Time
	log       *slog.Logger
}

// Passwords checks the cluster's trust password; see tokens.Service.Verify.
type Passwords interface {
	Verify(ctx context.Context, source, password string) error
}

// Inventory says which pools and networks a joining server has to make on its machine.
type Inventory interface {
	// MemberConfig lists the keys that the joining server must give. They are the ones that the member with that ID
	// has set.
	MemberConfig(view *raftstore.View, memberID string) []api.ClusterMemberConfigKey
	// JoinEntities lists the cluster's pools and networks.
	JoinEntities(view *raftstore.View, name, replaced string) []api.JoinEntity
}

// NewAdmissions returns the admissions to the cluster of store. now is the wall clock, for token expiry and certificate
// dates; nil means time.Now. A nil log discards.
func NewAdmissions(store Store, prober Prober, passwords Passwords, inventory Inventory, set Settings, now func() time.Time, log *slog.Logger) *Admissions {
	if now == nil {
		now = time.Now
	}
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Admissions{store: store, prober: prober, passwords: passwords, inventory: inventory, set: set.withDefaults(), now: now, log: log}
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

// propose makes a change and reads its result into value, unless value is nil.
func (s *Admissions) propose(ctx context.Context, kind string, requestor *api.EventRequestor, body, value any) error {
	result, err := raftstore.Propose(ctx, s.store, kind, s.now(), requestor, body)
	if err != nil || value == nil {
		return err
	}
	if err := json.Unmarshal(result.Value, value); err != nil {
		return fmt.Errorf("decode the result of %s: %w", kind, err)
	}
	return nil
}
