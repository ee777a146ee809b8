package instances

import (
	"context"

	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// Metrics measures the container of an instance of this member; nothing if it does not run.
func (s *Service) Metrics(ctx context.Context, view *raftstore.View, i *state.Instance) ([]runtime.Metric, error) {
	all, err := s.cfg.Runtime.Metrics(nameOf(i))
	if err != nil || len(all) == 0 {
		return nil, err
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return all, nil //nolint // the rest is true without its disk
	}
	used, total, err := s.cfg.Roots.RootUsage(ctx, pool, root)
	if err != nil || total <= 0 { // it has no size of its own
		return all, nil //nolint // the same
	}
	labels := []string{"device", pool.Name, "fstype", pool.Driver, "mountpoint", "/"}
	free := float64(max(total-max(used, 0), 0))
	return append(all, runtime.Metric{Name: "filesystem_size_bytes", Labels: labels, Value: float64(total)},
		runtime.Metric{Name: "filesystem_free_bytes", Labels: labels, Value: free}, runtime.Metric{Name: "filesystem_avail_bytes", Labels: labels, Value: free}), nil
}
