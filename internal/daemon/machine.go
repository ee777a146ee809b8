package daemon

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/entities"
	"incusd/internal/guest"
	"incusd/internal/images"
	"incusd/internal/instances"
	"incusd/internal/localstore"
	"incusd/internal/network"
	"incusd/internal/raftstore"
	"incusd/internal/resources"
	"incusd/internal/runtime"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// openMachine makes the parts that turn the cluster's entities into pools and networks on this server.
func (d *Daemon) openMachine() {
	var unpacked images.Unpacked
	if d.cfg.Storage == nil {
		manager := storage.New(storage.Config{Dir: d.cfg.Paths.Dir, Log: d.log})
		d.cfg.Storage, d.cfg.Roots, unpacked = manager, manager, poolImages{d, manager}
	}
	var guests string
	if d.cfg.Runtime == nil {
		containers := runtime.New(d.cfg.Paths.containers(), d.log)
		d.cfg.Runtime, guests = containers, d.cfg.Paths.guest()
		d.lxc, _ = runtime.LXCVersion() // a machine without LXC runs no containers, and says so when one is started
		d.guest = guest.New(guest.Config{
			Local: d.current.Local, Peer: containers.Peer, Name: hostName, Now: d.cfg.Now, Log: d.log,
			SetReady: func(ctx context.Context, id string, ready bool) error { return d.instances.SetReady(ctx, id, ready) },
		})
	}
	if d.cfg.Network == nil {
		manager := network.New(network.Config{
			Dir: d.cfg.Paths.Dir, Owner: d.networkOwner, Log: d.log, OnHealthChange: func(id string) { d.applier.Recheck(id) },
			MACPattern: d.macPattern,
		})
		defer d.wg.Go(func() { manager.WatchFirewall(d.ctx) }) // once the applier exists
		d.cfg.Network, d.cfg.NICs = manager, manager
	}
	// Supported calls other programs. It is started here, so that the first request need not wait for them.
	d.wg.Go(func() { d.cfg.Storage.Supported() })
	d.machine = entities.NewMachine(entities.MachineConfig{
		Notes: d.local, Storage: d.cfg.Storage, Network: d.cfg.Network, Needed: d.neededVolume, Reach: d.cfg.Reach,
	})
	d.entities = entities.NewService(d.current, d.machine, d.cfg.Now, d.log)
	d.images = images.New(images.Config{
		Dir: d.cfg.Paths.images(), Store: d.current, Peer: d.peers.To, Unpacked: unpacked, Now: d.cfg.Now, Log: d.log,
		Architectures: resources.Architectures(), Agent: "Incus " + api.Version + " (Linux; " + resources.Architecture() + ")",
	})
	d.instances = instances.NewService(instances.Config{
		Store: d.current, Runtime: d.cfg.Runtime, Roots: d.cfg.Roots, Images: d.images, NICs: d.cfg.NICs, Peer: d.peers.To,
		Pool:  func(name string) (storage.Pool, error) { return d.machine.Pool(d.current.ID(), name) },
		Guest: guests, Architecture: resources.Architecture(), Now: d.cfg.Now, Log: d.log, Reach: d.cfg.Reach,
	})
	d.applier = entities.NewApplier(d.current, d.machine, d.replicaIDs, d.cfg.Now, d.log)
}

// serveGuests answers the containers of this machine until the daemon ends.
func (d *Daemon) serveGuests() {
	if d.guest == nil {
		return
	}
	ln, err := d.guest.Listen(d.cfg.Paths.guest())
	if err != nil {
		d.log.Warn("containers get no answers about themselves", "err", err)
		return
	}
	context.AfterFunc(d.ctx, func() { d.guest.Close() })
	d.wg.Go(func() {
		if err := d.guest.Serve(ln); err != nil {
			d.log.Warn("containers get no answers about themselves any more", "err", err)
		}
	})
}

func hostName() string {
	name, _ := os.Hostname()
	return name
}

// poolImages has the images that the storage pools of this server keep unpacked.
type poolImages struct {
	daemon  *Daemon
	storage *storage.Manager
}

func (p poolImages) Images(ctx context.Context) (fingerprints []string, problems error) {
	for _, pool := range p.daemon.machine.Pools(p.daemon.current.ID()) {
		found, err := p.storage.Images(ctx, pool)
		fingerprints, problems = append(fingerprints, found...), errors.Join(problems, err)
	}
	return fingerprints, problems
}

func (p poolImages) DeleteImage(ctx context.Context, fingerprint string) (problems error) {
	for _, pool := range p.daemon.machine.Pools(p.daemon.current.ID()) {
		problems = errors.Join(problems, p.storage.DeleteVolume(ctx, pool, storage.ImageVolume(fingerprint)))
	}
	return problems
}

// volumeKeys are the configuration keys that name a volume of this server.
var volumeKeys = []string{"storage.backups_volume", "storage.images_volume", "storage.logs_volume"}

// neededVolume returns the key of this server that names the volume; "" if there is none.
func (d *Daemon) neededVolume(pool, volume string) string {
	set := d.local.Config()
	for _, key := range volumeKeys {
		if set[key] == pool+"/"+volume {
			return key
		}
	}
	return ""
}

// checkVolumeKeys refuses keys that name a volume which this server does not have.
func (d *Daemon) checkVolumeKeys(view *raftstore.View, set map[string]string) error {
	for _, key := range volumeKeys {
		if set[key] == "" {
			continue
		}
		pool, volume, _ := strings.Cut(set[key], "/")
		if !entities.HasVolume(view, pool, volume, d.current.ID()) {
			return api.Errorf(api.ConfigInvalid, "cannot set '%s': this server has no custom volume %q with a file system on the storage pool %q", key, volume, pool).
				WithHint("make it first: incus storage volume create %s %s", pool, volume)
		}
	}
	return nil
}

// closeMachine ends the processes that networks need. Pools and networks stay as they are.
func (d *Daemon) closeMachine() {
	closer, ok := d.cfg.Network.(io.Closer)
	if !ok {
		return
	}
	if err := closer.Close(); err != nil {
		d.log.Error("end what networks need", "err", err)
	}
}

// replicaIDs returns the IDs of the replica that a join fills and of the one in use. It must read the join first:
// when the join succeeds, one transaction makes its replica the one in use.
func (d *Daemon) replicaIDs() []string {
	var ids []string
	if rec, ok := d.local.Join(); ok {
		ids = append(ids, rec.Replica.ID)
	}
	if rep, ok := d.local.Current(); ok {
		ids = append(ids, rep.ID)
	}
	return ids
}

// clearedTime is how long a join waits until the pools and networks of a former cluster are removed. If some of them
// are still there after that, the join reports those that are in its way.
const clearedTime = 15 * time.Second

// awaitCleared waits until the applier has removed the pools and networks of clusters that this server has left. The
// next cluster may have pools and networks of the same names.
func (d *Daemon) awaitCleared(ctx context.Context, progress func(string)) {
	ctx, cancel := context.WithTimeout(ctx, clearedTime)
	defer cancel()
	for first := true; d.hasLeftovers(); first = false {
		if first {
			progress("Removing what this server had in its former cluster")
			d.applier.Kick()
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			d.log.Warn("what this server had in its former cluster is not removed yet")
			return
		}
	}
}

func (d *Daemon) hasLeftovers() bool {
	owners := d.replicaIDs()
	return slices.ContainsFunc(d.local.Made(), func(n localstore.Made) bool { return !slices.Contains(owners, n.Owner) })
}

// networkOwner returns the ID of the cluster whose networks are being made: during a join, that of the cluster to
// join.
func (d *Daemon) networkOwner() string {
	if id := d.building.cluster.Load(); id != nil && *id != "" {
		return *id
	}
	if view := d.current.Local(); view != nil {
		return view.Cluster().ID
	}
	return ""
}

// macPattern returns the pattern for the MAC addresses of a project's bridges.
func (d *Daemon) macPattern(project string) string {
	if view := d.current.Local(); view != nil {
		return view.MACPattern(project)
	}
	return ""
}

// builder makes the pools and networks of the cluster that this server joins.
type builder struct {
	daemon *Daemon
	// cluster is the ID of the cluster that is being joined.
	cluster atomic.Pointer[string]
}

func (b *builder) Check(ctx context.Context, report *api.JoinReport, values []api.ClusterMemberConfigKey) []api.Error {
	b.cluster.Store(&report.ClusterID)
	return b.daemon.machine.CheckJoin(ctx, report.Entities, values)
}

func (b *builder) Make(ctx context.Context, rec *localstore.JoinRecord, view *raftstore.View, values []api.ClusterMemberConfigKey) (map[string]state.EntityMember, error) {
	b.cluster.Store(&rec.Replica.ClusterID)
	return b.daemon.machine.MakeJoining(ctx, rec.Replica.ID, view, values)
}

// done must be called when a join has ended, whether it succeeded or not.
func (b *builder) done() {
	b.cluster.Store(nil)
	b.daemon.applier.Kick()
}

// inventory tells a joining server which pools and networks it must make.
type inventory struct{}

func (inventory) MemberConfig(view *raftstore.View, memberID string) []api.ClusterMemberConfigKey {
	return entities.MemberConfig(view, memberID)
}

func (inventory) JoinEntities(view *raftstore.View, replaced string) []api.JoinEntity {
	return entities.JoinEntities(view, replaced)
}
