package moves

import (
	"context"
	"errors"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/workload/transferconn"
)

// The source of a move calls these on the target; see Service.CheckTarget, Service.CheckTargetAll and Service.Switch.
var (
	CheckEndpoint    = peer.Post[state.MoveBegin, Capacity]("/internal/moves/check")
	CheckAllEndpoint = peer.Post[[]state.MoveBegin, []TargetVerdict]("/internal/moves/checks")
	SwitchEndpoint   = peer.Post[SwitchCall, peer.None]("/internal/moves/switch")
)

// RoundPath is where the source posts a RoundCall, which opens a stream for Service.Receive.
const RoundPath = "/internal/moves/round"

// callTimeout bounds a check, the opening of a round, and the wait for a switch. The container is down during the last one.
const callTimeout = 30 * time.Second

// A RoundCall announces a round of a move.
type RoundCall struct {
	ID string `json:"id"`
	round
}

// A SwitchCall says that the last round of a move is complete. Generation is that of the stopped instance.
type SwitchCall struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation,omitempty"`
}

// Switch makes this member the owner of a move's subject, and starts the container if it should run.
func (s *Service) Switch(ctx context.Context, call SwitchCall) error {
	_, m, err := s.arriving(ctx, call.ID)
	switch {
	case err != nil:
		return err
	case m.Change != nil:
		return s.cfg.Instances.Arrive(ctx, m, call.Generation)
	}
	if err := s.cfg.Failpoint.At(PointPrepared); err != nil {
		return err
	}
	if err := s.cfg.Propose(ctx, state.KindMoveSwitch, state.MoveSwitch{ID: m.ID}, nil); err != nil {
		return err
	}
	return s.cfg.Failpoint.At(PointSwitched)
}

// arriving returns a move that is being copied to this member, from a linearizable read.
func (s *Service) arriving(ctx context.Context, id string) (*state.View, *state.Move, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	m, ok := view.Move(id)
	if !ok || m.Phase != state.MoveCopying || m.Target != s.cfg.Store.ID() {
		return nil, nil, errEnded()
	}
	return view.View, m, nil
}

func (s *Service) dial(ctx context.Context, member string, call RoundCall) (conn io.ReadWriteCloser, err error) {
	err = s.withMember(ctx, member, func(ctx context.Context, m *state.Member) (err error) {
		conn, err = transferconn.Dial(ctx, s.cfg.Peer(m), m, RoundPath, call)
		return err
	})
	return conn, err
}

// withMember makes a request to the target. The context of the request is cancelled only if it takes longer than callTimeout,
// so that an upgraded connection outlives it.
func (s *Service) withMember(ctx context.Context, id string, request func(context.Context, *state.Member) error) error {
	m, ok := s.cfg.Store.Local().Member(id)
	if !ok || m.Offline {
		return api.Errorf(api.MemberOffline, "Target cluster member is offline")
	}
	bounded, cancel := context.WithCancelCause(ctx)
	defer time.AfterFunc(callTimeout, func() { cancel(context.DeadlineExceeded) }).Stop()
	err := request(bounded, m)
	if err != nil && ctx.Err() == nil && (bounded.Err() != nil || errors.As(err, new(*peer.ConnectionError))) {
		return api.Errorf(api.MemberOffline, "Cluster member %q is not responding: %v", m.Name, err).WithHint("see incus cluster list, then repeat the move")
	}
	return err
}
