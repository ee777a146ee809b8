package raftstore

import (
	"context"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
)

// A Proposer takes changes of the replicated state.
type Proposer interface {
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// Propose makes one change of the replicated state on behalf of by, which may be nil. now is the proposer's clock. It
// blocks until the change is applied on this member or ctx ends; see Store.Propose for an outcome that is not known.
func Propose(ctx context.Context, store Proposer, kind string, now time.Time, by *api.EventRequestor, body any) (state.Result, error) {
	cmd, err := state.NewCommand(kind, uuid.NewString(), now.UTC(), by, body)
	if err != nil {
		return state.Result{}, err
	}
	return store.Propose(ctx, cmd)
}
