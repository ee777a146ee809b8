package api

import (
	"context"
	"io"

	"incusd/internal/workload/replication"
)

// replicaKeep has this member keep its replica as a diverged copy: POST /internal/replication/keep.
func (s *Server) replicaKeep(c *call, keep replication.KeepCall) (reply, error) {
	return s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error {
		return s.cfg.Replication.ReceiveKeep(ctx, keep, conn)
	}), nil
}
