package api

import (
	"context"
	"io"

	"incusd/internal/peer"

	"incusd/internal/state"
	"incusd/internal/workload/moves"
)

func (s *Server) moveCheck(c *call, begin state.MoveBegin) (moves.Capacity, error) {
	return s.cfg.Moves.CheckTarget(c.Context(), begin)
}

func (s *Server) moveCheckAll(c *call, begins []state.MoveBegin) ([]moves.TargetVerdict, error) {
	return s.cfg.Moves.CheckTargetAll(c.Context(), begins)
}

// moveRound receives the data of a move: POST /internal/moves/round.
func (s *Server) moveRound(c *call, round moves.RoundCall) (reply, error) {
	return s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error { return s.cfg.Moves.Receive(ctx, round, conn) }), nil
}

func (s *Server) moveSwitch(c *call, request moves.SwitchCall) (peer.None, error) {
	return peer.None{}, s.cfg.Moves.Switch(c.Context(), request)
}
