package catalog

import (
	"context"

	"incusd/internal/host/storage"
)

// InstanceName returns the project and name in the record of a root volume. It needs no quorum. ok is false if the record
// cannot be read.
func (s *Service) InstanceName(ctx context.Context, pool storage.Pool, root storage.Volume) (project, name string, ok bool) {
	records, err := s.cfg.Storage.ReadRecords(ctx, pool, []string{root.Key()})
	if err != nil {
		return "", "", false
	}
	r, err := decodeRecord(root.Key(), records[root.Key()])
	if err != nil {
		return "", "", false
	}
	return r.Project, r.Name, true
}
