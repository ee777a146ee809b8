package backups

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
)

// maxLaterStates bounds the attempts to read a later state. Each failure can take as long as restic retries.
const maxLaterStates = 3

// dumpState returns the function that writes b, a backup of the cluster state. If all has later states of the same cluster, the
// access that the latest one no longer grants is left out. A later state that cannot be read causes only a warning in ctx, because
// its damage may be the reason for restoring b.
func (s *Service) dumpState(ctx context.Context, b *Backup, all []*Backup) (func(context.Context, io.Writer) error, error) {
	ordered := inOrderTaken(all)
	later := collect.Filter(ordered[slices.Index(ordered, b)+1:], func(other *Backup) bool {
		return other.Type == api.BackupOfCluster && other.origin == b.origin && other.Defect != api.BackupDiverged
	})
	if len(later) == 0 {
		return s.dump(b, stateFile), nil
	}
	var stored bytes.Buffer
	if err := s.dump(b, stateFile)(ctx, &stored); err != nil {
		return nil, err
	}
	backup := stored.Bytes()
	for _, latest := range slices.Backward(later[max(len(later)-maxLaterStates, 0):]) {
		revised, err := s.carryRevocations(ctx, backup, latest)
		if err == nil {
			backup = revised
			break
		}
		const warning = "the revocations in the later backup %.8s are not applied, so review incus config trust list: %s"
		support.Warn(ctx, []string{fmt.Sprintf(warning, latest.ID, support.Cause(err))})
	}
	return func(_ context.Context, w io.Writer) error {
		_, err := w.Write(backup)
		return err
	}, ctx.Err()
}

// carryRevocations applies the revocations of a later state to a backup, and names them in a warning in ctx.
func (s *Service) carryRevocations(ctx context.Context, backup []byte, later *Backup) (revised []byte, err error) {
	var warnings []string
	err = read(ctx, s.dump(later, stateFile), func(r io.Reader) (err error) {
		revised, warnings, err = s.cfg.CarryRevocations(backup, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	support.Warn(ctx, warnings)
	return revised, nil
}
