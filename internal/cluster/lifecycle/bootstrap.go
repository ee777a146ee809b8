package lifecycle

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/membership"
)

// Bootstrap makes this server the first member of a cluster. It fails with api.JoinRunning if a join is running or stays
// unresolved, since the join's database could replace the one that Bootstrap changes.
func (l *Lifecycle) Bootstrap(ctx context.Context, name string, requestor *api.EventRequestor, progress func(string)) error {
	l.awaitReset(ctx)
	unblock, err := l.joiner.BeginSettled(ctx)
	if err != nil {
		return err
	}
	defer unblock()
	l.cfg.ConfigLock.Lock()
	defer l.cfg.ConfigLock.Unlock()
	progress("Forming the cluster")
	address, err := config.FormingAddress(l.local.Config())
	if err != nil {
		return err
	}
	if err := l.cfg.CheckBootstrap(ctx, address); err != nil {
		return err
	}
	undo, err := l.cfg.SetLocalConfig(map[string]string{config.ClusterAddress: address})
	if err != nil {
		return err
	}
	pair, err := l.cfg.Keys.Generate()
	if err != nil {
		return err
	}
	err = membership.Bootstrap(ctx, l.current, name, address, pair, l.cfg.Now, requestor)
	switch {
	case err == nil:
		l.cfg.Keys.ExportCluster()
	case !errors.Is(err, api.OutcomeUnknown):
		if undoErr := undo(); undoErr != nil {
			l.log.Error("cannot restore the former address", "key", config.ClusterAddress, "err", undoErr)
		}
	}
	return err
}
