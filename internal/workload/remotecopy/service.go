// Package remotecopy copies instances and custom volumes between clusters, or standalone servers.
//
// A client starts an operation on each side. One side connects to the two WebSockets of the other, or the client joins them.
// On the control socket both sides greet, the source offers its snapshots, and the target confirms the copy; either may
// send an error at any time. The data socket carries one round of package storage's transfer. The protocol is not Incus's.
//
// Invariants:
//
//   - The peer is untrusted. Its offer passes the checks of an imported archive before anything is recorded.
//   - Nothing is locked or recorded before the peer has greeted.
//   - The source is only read. The services that record the copy delete the remains of a failure or a crash.
//   - The deletion that ends a move fails if the source has changed since the transfer began; see move.go.
//   - A side succeeds only when the copy is on disk, and both sides have released their locks. A client may therefore act on
//     the first result that it sees, as Incus's does.
package remotecopy

import (
	"context"
	"io"
	"net"

	"incusd/internal/base/allowance"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/volumes"
)

// Storage receives volumes into this member's pools, and detects their changes; *storage.Manager implements it.
type Storage interface {
	Receive(ctx context.Context, conn io.ReadWriteCloser, in storage.Incoming) (storage.Round, error)
	Stamp(ctx context.Context, p storage.Pool, v storage.Volume) (uint64, error)
	Digest(ctx context.Context, p storage.Pool, v storage.Volume) (uint64, error)
}

// Config has the dependencies of a Service. All are required.
type Config struct {
	controller.Env
	Storage   Storage
	Instances *instances.Service
	Volumes   *volumes.Service
	Entities  *entities.Service
	Snapshots *snapshots.Service
	Dial      func(ctx context.Context, network, address string) (net.Conn, error)
}

// A Service prepares this member's side of copies between clusters. Its Prepare methods refuse at once what they can.
type Service struct {
	cfg        Config
	copies     *allowance.Limiter
	departures departures
}

// New returns a Service.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, copies: &allowance.Limiter{PerOwner: MaxCopies, Work: "copies between clusters of the project"}}
}

// MaxCopies limits the copies that a restricted project sends from a member, and separately those that it receives. The peer may be
// the client's own program, and decides how much of the memory for messages a copy takes.
const MaxCopies = 2

// task returns one side of a copy for a project.
func (s *Service) task(view *state.View, project, role, kind string, work func(context.Context, *session) error) Task {
	t := Task{role: role, kind: kind, work: work, project: project}
	if view.IsRestricted(project) {
		t.copies = s.copies
	}
	return t
}
