package lifecycle

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/cluster/recovery"
	"incusd/internal/config"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// restoredReadyTimeout limits the wait for the first read from a restored database.
	restoredReadyTimeout = 10 * time.Second
	// poolCheckTimeout limits the search for the pools of a backup.
	poolCheckTimeout = 2 * time.Minute
)

// Restore replaces the database of an empty standalone server by one built from a backup. name and address may be empty
// if the backup and the local configuration leave only one choice. pools has definitions of pools for this server; see
// entities.Builder.PlanPools.
func (l *Lifecycle) Restore(ctx context.Context, in io.Reader, name, address string, pools []string) (api.ClusterRestored, error) {
	header, tables, err := recovery.ReadBackup(in)
	if err != nil {
		return api.ClusterRestored{}, err
	}
	if address != "" {
		if address, err = membership.MemberAddress(address); err != nil {
			return api.ClusterRestored{}, err
		}
	}
	if err := l.checkRestore(ctx, tables.View(), name, address); err != nil {
		return api.ClusterRestored{}, err
	}
	var out api.ClusterRestored // read only after success: the task may outlive this call
	err = l.runTask(ctx, "restore", func() error {
		restored, err := l.restore(tables, header.CreatedAt, name, address, pools)
		if err != nil {
			return err
		}
		self := restored.View.Members()[0]
		l.log.Info("restored from a backup", "name", self.Name, "address", self.Address, "index", header.Index)
		out = api.ClusterRestored{
			ServerName: self.Name, Address: self.Address, Index: header.Index, CreatedAt: header.CreatedAt,
			Forgotten: append([]string{}, restored.Forgotten...), RevokedTokens: append([]string{}, restored.Revoked...),
			RevokedClientTokens: restored.RevokedClients, Certificates: trustedClients(restored.View),
		}
		return nil
	})
	if err != nil {
		return api.ClusterRestored{}, err
	}
	l.describeRestored(ctx, &out)
	return out, nil
}

// checkRestore rejects a backup that cannot be restored here, or whose cluster is still running. Clients could not tell
// the two clusters apart: both present the same certificate, and this server may have an address that clients use.
func (l *Lifecycle) checkRestore(ctx context.Context, backup *state.View, name, address string) error {
	store, err := l.current.get()
	if err != nil {
		return err
	}
	if err := l.checkEmpty(store.Local().View); err != nil {
		return err
	}
	if !backup.Cluster().Enabled {
		return nil
	}
	place := l.restorePlace(name, address)
	if name, err = recovery.PlaceName(backup, place); err != nil {
		return err
	}
	link := raftstore.Link{Certificate: *l.cfg.Keys.ServerTLS(), Dial: l.dialTCP}
	running := recovery.Alive(ctx, backup, link, place.Own.Fingerprint)
	if refusal := recovery.JudgeRestore(backup, running, name); refusal != nil {
		return refusal
	}
	return nil
}

// restore rejects all other writes while it runs: one that was acknowledged after checkEmpty would be lost.
func (l *Lifecycle) restore(
	tables *state.Store, taken time.Time, name, address string, pools []string,
) (r recovery.Restoration, err error) {
	unblock, err := l.BlockJoins()
	if err != nil {
		return r, err
	}
	defer unblock()
	l.cfg.ConfigLock.Lock()
	defer l.cfg.ConfigLock.Unlock()
	store := l.current.Store()
	release := store.Hold(api.Errorf(api.Conflict, "This server is being restored from a backup").WithHint("try again when that is done"))
	defer release()
	if err := l.checkEmpty(store.Local().View); err != nil {
		return r, err
	}
	place := l.restorePlace(name, address)
	place.BackupTime = taken
	place.PlanPools = func(restored *state.View, member string) ([]state.PoolRedefine, error) {
		ctx, cancel := context.WithTimeout(l.ctx, poolCheckTimeout)
		defer cancel()
		return l.cfg.Builder.PlanPools(ctx, restored, member, pools)
	}
	if r, err = recovery.Restored(tables, place, l.cfg.Now().UTC()); err != nil {
		return r, err
	}
	return r, l.commitRestore(r.View, r.View.Members()[0])
}

func (l *Lifecycle) commitRestore(view *state.View, self *state.Member) error {
	rep := localstore.Replica{ID: self.ID, Dir: self.ID, ClusterID: view.Cluster().ID, Incarnation: view.Cluster().Incarnation}
	to := localstore.Switch{Replica: rep, Peers: []localstore.Peer{}}
	if self.Address != "" {
		release, err := l.holdAddress(self.Address)
		if errors.Is(err, api.AddressInUse) || errors.Is(err, api.AddressInvalid) {
			return api.AsError(err).WithHint("give an address of this server with --address ADDRESS")
		}
		if err != nil {
			return err
		}
		defer release()
		to.Config = l.addressKeys(self.Address)
	}
	if err := l.rebuild(view, to); err != nil {
		return err
	}
	// The restore has succeeded, even if this read fails.
	ctx, cancel := context.WithTimeout(l.ctx, restoredReadyTimeout)
	defer cancel()
	if _, err := l.current.Read(ctx); err != nil {
		l.log.Warn("the restored database is not ready yet", "err", err)
	}
	return nil
}

func trustedClients(view *state.View) []api.RestoredCertificate {
	list := []api.RestoredCertificate{}
	for _, c := range view.Certificates() {
		list = append(list, api.RestoredCertificate{Fingerprint: c.Fingerprint, Name: c.Name, Type: c.Type})
	}
	return list
}

// checkEmpty rejects a server that is clustered, or has entities or instances that a restore would drop.
func (l *Lifecycle) checkEmpty(view *state.View) error {
	if view.Cluster().Enabled {
		return api.Errorf(api.AlreadyClustered, "This server is a member of a cluster").
			WithHint("if a restore was interrupted here, it has completed: review incus cluster list and incus config trust list; " +
				"if not, restore on a new server, or reset this one to standalone first")
	}
	var has []string
	for _, kind := range []string{state.EntityPool, state.EntityNetwork, state.EntityVolume} {
		for _, e := range view.Entities(kind) {
			has = append(has, strings.ReplaceAll(kind, "-", " ")+" "+e.Name)
		}
	}
	for _, i := range view.Instances("") {
		has = append(has, "instance "+i.Name)
	}
	if len(has) == 0 && slices.ContainsFunc(l.local.Resources(), func(n localstore.Resource) bool { return n.Retention != localstore.RetentionKeep }) {
		has = append(has, "resources that are being removed")
	}
	if len(has) > 0 {
		return api.Errorf(api.InUse, "This server is not empty: it has %s", strings.Join(has, ", ")).
			WithHint("restore on a new server, or start incusd with another INCUS_DIR; a restore never deletes existing resources")
	}
	return nil
}

// restorePlace returns the name, addresses and key that this server will have in the restored cluster.
func (l *Lifecycle) restorePlace(name, address string) recovery.Place {
	p := recovery.Place{Name: name, Address: address, Own: l.memberRow(uuid.NewString())}
	local := l.local.Config()
	for _, key := range []string{config.ClusterAddress, config.CoreAddress} {
		if a := local[key]; a != "" && !config.IsWildcard(a) {
			p.Addresses = append(p.Addresses, config.CanonicalAddress(a, config.DefaultPort))
		}
	}
	return p
}
