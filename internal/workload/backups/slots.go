package backups

import (
	"context"
	"time"

	"incusd/internal/base/allowance"
)

const (
	// maxUploads limits the concurrent backups of a member. Each takes the memory of a restic process.
	maxUploads = 3
	// maxTurn is how long one backup keeps those of other projects waiting, if fewer than maxUploads are running.
	maxTurn = 30 * time.Second
)

// uploadSlots limits the concurrent backups of a member, each from its capture to the end of its upload. A project runs one at a
// time, and the projects take turns: a backup begins when the previous one has ended, or has run for maxTurn.
type uploadSlots struct{ running, turn *allowance.Limiter }

// An uploadSlot is held by a running backup.
type uploadSlot struct {
	share   allowance.Share
	endTurn func()
}

func newUploadSlots() uploadSlots {
	return uploadSlots{running: &allowance.Limiter{PerOwner: 1, Total: maxUploads}, turn: &allowance.Limiter{Total: 1}}
}

// acquire blocks until a backup of a project may run.
func (s uploadSlots) acquire(ctx context.Context, project string) (*uploadSlot, error) {
	share := s.running.Share(project)
	if err := share.Wait(ctx); err != nil {
		share.Release()
		return nil, err
	}
	endTurn, err := s.turn.Wait(ctx, project)
	if err != nil {
		share.Release()
		return nil, err
	}
	time.AfterFunc(maxTurn, endTurn) // it has no effect if the turn has ended earlier
	return &uploadSlot{share, endTurn}, nil
}

// detach lets the backup continue without delaying those of other projects.
func (s *uploadSlot) detach() {
	s.endTurn()
	s.share.Detach()
}

func (s *uploadSlot) release() {
	s.endTurn()
	s.share.Release()
}
