package daemon

import (
	"context"
	"io"
	"net"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/recovery"
	"incusd/internal/resources"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// Offline returns where a server's stores are, for work on them while its daemon is stopped.
func (p Paths) Offline() recovery.Files {
	return recovery.Files{Dir: p.Dir, Database: p.database(), LocalStore: p.localStore(), Replicas: p.replicas()}
}

// recoverer lets the REST API show, save and replace the daemon's state.
type recoverer Daemon

func (r *recoverer) Database() (api.ClusterDatabase, error) {
	d := (*Daemon)(r)
	store, err := d.current.get()
	if err != nil {
		return api.ClusterDatabase{}, err
	}
	return recovery.Describe(store.Local().View, store.LastIndex(), d.local.Moved()), nil
}

// RemoveRaftNode waits until the leader has removed a server from Raft's configuration. The leader does that by
// itself with every server that has no member row.
func (r *recoverer) RemoveRaftNode(ctx context.Context, address string) error {
	d := (*Daemon)(r)
	store, err := d.current.get()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	view, err := store.Read(ctx)
	if err != nil {
		return err
	}
	for _, m := range view.Members() {
		if m.Address == address || m.ID == address {
			return api.Errorf(api.InUse, "The Raft node with address %q is the member %q", address, m.Name).
				WithHint("nothing is left over; if the member itself is to leave: incus cluster remove %s", m.Name)
		}
	}
	for found := false; ; found = true {
		if !inRaft(store, address) {
			if found {
				return nil
			}
			return api.Errorf(api.NotFound, "No raft node with address %q", address).
				WithHint("a Raft node is named by its ID; incusd cluster show lists the members")
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return api.Errorf(api.Timeout, "The leader has not removed the Raft node %q yet", address)
		}
	}
}

func inRaft(store *raftstore.Store, id string) bool {
	for _, srv := range store.Servers() {
		if srv.ID == id {
			return true
		}
	}
	return false
}

func (r *recoverer) Backup(ctx context.Context, w io.Writer) error {
	d := (*Daemon)(r)
	view, err := d.current.Read(ctx)
	if err != nil {
		return err
	}
	return recovery.WriteBackup(w, view.View, d.cfg.Now().UTC())
}

// Restore replaces this server's replica by one made from a backup. One transaction of the local store makes the
// change, as when a member follows a recovered cluster.
func (r *recoverer) Restore(ctx context.Context, in io.Reader, name, address string) (api.ClusterRestored, error) {
	d := (*Daemon)(r)
	header, tables, err := recovery.ReadBackup(in)
	if err != nil {
		return api.ClusterRestored{}, err
	}
	if address != "" {
		if address, err = membership.MemberAddress(address); err != nil {
			return api.ClusterRestored{}, err
		}
	}
	if err := d.mayRestore(ctx, tables.View(), name, address); err != nil {
		return api.ClusterRestored{}, err
	}
	var out api.ClusterRestored // the function below writes it, and may go on after this call has returned
	err = d.inTurn(ctx, "restore", func() error {
		restored, err := d.restore(tables, name, address)
		if err != nil {
			return err
		}
		self := restored.View.Members()[0]
		d.log.Info("restored from a backup", "name", self.Name, "address", self.Address, "index", header.Index)
		out = api.ClusterRestored{
			ServerName: self.Name, Address: self.Address, Index: header.Index, CreatedAt: header.CreatedAt,
			Forgotten: append([]string{}, restored.Forgotten...), RevokedTokens: append([]string{}, restored.Revoked...),
			RevokedClientTokens: restored.RevokedClients, Certificates: trustedAgain(restored.View),
		}
		return nil
	})
	if err != nil {
		return api.ClusterRestored{}, err
	}
	return out, nil
}

// mayRestore refuses, before it changes anything, a backup that cannot be restored here. It also refuses to make a
// second cluster beside one that is alive. Clients could not tell the two apart: both show the same certificate, and
// this server may have an address that is in the clients' remotes.
func (d *Daemon) mayRestore(ctx context.Context, backup *state.View, name, address string) error {
	store, err := d.current.get()
	if err != nil {
		return err
	}
	if err := d.mustBeEmpty(store.Local().View); err != nil {
		return err
	}
	if !backup.Cluster().Enabled {
		return nil
	}
	place := d.place(name, address)
	if name, err = recovery.PlaceName(backup, place); err != nil {
		return err
	}
	link := raftstore.Link{Certificate: *d.own.tls(), Dial: func(ctx context.Context, address string) (net.Conn, error) {
		return d.cfg.Dial(ctx, "tcp", address)
	}}
	running := recovery.Alive(ctx, backup, link, place.Own.Fingerprint)
	if refusal := recovery.JudgeRestore(backup, running, name); refusal != nil {
		return refusal
	}
	return nil
}

// restore refuses all other changes until it is done. Otherwise a change that was acknowledged after the server was
// found empty would be lost.
func (d *Daemon) restore(tables *state.Store, name, address string) (r recovery.Restoration, err error) {
	end, err := d.joiner.Begin()
	if err != nil {
		return r, err
	}
	defer end()
	d.settings.Lock()
	defer d.settings.Unlock()
	store, err := d.current.get()
	if err != nil {
		return r, err
	}
	release := store.Hold(api.Errorf(api.Conflict, "This server is being restored from a backup").WithHint("try again when that is done"))
	defer release()
	if err := d.mustBeEmpty(store.Local().View); err != nil {
		return r, err
	}
	if r, err = recovery.Restored(tables, d.place(name, address), d.cfg.Now().UTC()); err != nil {
		return r, err
	}
	return r, d.useRestored(r.View, r.View.Members()[0])
}

// trustedAgain lists the clients that the restored cluster trusts.
func trustedAgain(view *state.View) []api.RestoredCertificate {
	list := []api.RestoredCertificate{}
	for _, c := range view.Certificates() {
		list = append(list, api.RestoredCertificate{Fingerprint: c.Fingerprint, Name: c.Name, Type: c.Type})
	}
	return list
}

// mustBeEmpty refuses a restore on a server that still has something, since the restore would drop it.
func (d *Daemon) mustBeEmpty(view *state.View) error {
	if view.Cluster().Enabled {
		return api.Errorf(api.AlreadyClustered, "This server is a member of a cluster").
			WithHint("if a restore was cut off here, it is done: look through incus cluster list and incus config trust list; " +
				"if not, restore on a new server, or make this one a standalone one first")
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
	if len(has) == 0 && len(d.local.Made()) > 0 {
		has = append(has, "what is being removed")
	}
	if len(has) > 0 {
		return api.Errorf(api.InUse, "This server is not empty: it has %s", strings.Join(has, ", ")).
			WithHint("restore on a new server, or start incusd with another INCUS_DIR; what is here would have to be deleted first")
	}
	return nil
}

// place returns the name, addresses and key with which this server will take part in the restored cluster.
func (d *Daemon) place(name, address string) recovery.Place {
	p := recovery.Place{Name: name, Address: address, Own: state.Member{
		ID: uuid.NewString(), Certificate: trust.EncodePEM(d.own.pair().Cert), Fingerprint: d.own.pair().Fingerprint(),
		Architecture: resources.Architecture(), CommandVersion: state.CommandVersion,
	}}
	local := d.local.Config()
	for _, key := range []string{config.ClusterAddress, config.CoreAddress} {
		if a := local[key]; a != "" && !config.IsWildcard(a) {
			p.Addresses = append(p.Addresses, config.CanonicalAddress(a, config.DefaultPort))
		}
	}
	return p
}

func (d *Daemon) useRestored(view *state.View, self *state.Member) error {
	rep := localstore.Replica{ID: self.ID, Dir: self.ID, ClusterID: view.Cluster().ID, Incarnation: view.Cluster().Incarnation}
	to := localstore.Switch{Replica: rep, Peers: []localstore.Peer{}}
	if self.Address != "" {
		release, err := d.https.Hold(self.Address)
		if err != nil {
			return err
		}
		defer d.listenAgain()
		defer release()
		to.Config = d.joinedAddresses(self.Address)
	}
	if err := d.switchTo(view, to); err != nil {
		return err
	}
	// The restore has succeeded, even if this read fails.
	ctx, cancel := context.WithTimeout(d.ctx, 10*time.Second)
	defer cancel()
	if _, err := d.current.Read(ctx); err != nil {
		d.log.Warn("restored from a backup, and not ready yet", "err", err)
	}
	return nil
}
