package controller

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"incusd/api"
	"incusd/internal/base/failpoint"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Store is the replicated store. *raftstore.Store implements it, and documents the methods.
type Store interface {
	// ID returns this server's member ID. A join or a reset changes it.
	ID() string
	// Local returns the local view, which may be stale. Its watch channels are also closed when a join, a reset or a
	// restore replaces the local database.
	Local() *raftstore.View
	// Read returns a linearizable view.
	Read(ctx context.Context) (*raftstore.View, error)
	// ReadOrOffline is like Read, but returns the local view, with Stale set, if the cluster cannot answer in time.
	ReadOrOffline(ctx context.Context) (*raftstore.View, error)
	// Basis returns a view for preparing a command. It may be stale, so the command must check what it relies on.
	Basis(ctx context.Context) (*raftstore.View, error)
	// Excluded returns why this server takes no part in its cluster, or nil.
	Excluded() *api.Error
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// Env has the dependencies that all services share. All but Failpoint are required.
type Env struct {
	Store Store
	// Now is the wall clock. Intervals and timeouts use package time.
	Now       func() time.Time
	Log       *slog.Logger
	Failpoint failpoint.Func
}

// Propose proposes one command on behalf of by, which is nil for the daemon's own commands. It blocks until the command
// is applied on this member or ctx ends; see raftstore.Store.Propose for an unknown outcome.
func (e Env) Propose(ctx context.Context, kind string, body any, by *api.EventRequestor) error {
	_, err := raftstore.Propose(ctx, e.Store, kind, e.Now(), by, body)
	return err
}

// ProposeWithin is Propose with a timeout.
func (e Env) ProposeWithin(ctx context.Context, timeout time.Duration, kind string, body any, by *api.EventRequestor) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return e.Propose(ctx, kind, body, by)
}

// ProposeInto is Propose for a command that has a result, which it decodes into result.
func (e Env) ProposeInto(ctx context.Context, kind string, body any, by *api.EventRequestor, result any) error {
	applied, err := raftstore.Propose(ctx, e.Store, kind, e.Now(), by, body)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(applied.Value, result); err != nil {
		return fmt.Errorf("decode the result of %s: %w", kind, err)
	}
	return nil
}

// ReadWithin is a linearizable read with a timeout.
func (e Env) ReadWithin(ctx context.Context, timeout time.Duration) (*raftstore.View, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return e.Store.Read(ctx)
}

// AwaitFormat blocks until the local view has a format on which services run. It returns false if ctx ends first.
func (e Env) AwaitFormat(ctx context.Context) bool {
	for {
		view := e.Store.Local()
		if view.CommandVersion() >= state.MinCommandVersion {
			return true
		}
		select {
		case <-view.WatchMembers():
		case <-ctx.Done():
			return false
		}
	}
}
