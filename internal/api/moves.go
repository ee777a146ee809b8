package api

import (
	"context"
	"io"

	"incusd/internal/state"
	"incusd/internal/workload/moves"
)

// moveCheck tells the source of a move whether this member can be its target: POST /internal/moves/check.
func (s *Server) moveCheck(c *call) (reply, error) {
	begin, err := decode[state.MoveBegin](c)
	if err != nil {
		return reply{}, err
	}
	free, err := s.cfg.Moves.CheckTarget(c.Context(), begin)
	return reply{metadata: free}, err
}

// moveRound receives the data of a move: POST /internal/moves/round.
func (s *Server) moveRound(c *call) (reply, error) {
	round, err := decode[moves.RoundCall](c)
	if err != nil {
		return reply{}, err
	}
	return s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error { return s.cfg.Moves.Receive(ctx, round, conn) }), nil
}

// moveSwitch makes this member the owner: POST /internal/moves/switch.
func (s *Server) moveSwitch(c *call) (reply, error) {
	call, err := decode[moves.SwitchCall](c)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Moves.Switch(c.Context(), call)
}
