package daemon

import (
	"context"
	"errors"
	"net"
	"os"

	"incusd/api"
	"incusd/internal/host/hardware"
	"incusd/internal/host/network"
	"incusd/internal/host/runtime"
	"incusd/internal/host/storage"
	"incusd/internal/volumelock"
	"incusd/internal/workload/backups"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/forwards"
	"incusd/internal/workload/guest"
	"incusd/internal/workload/images"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/overlay"
	"incusd/internal/workload/replication"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/volumes"
)

// Volumes manages the content of this host's root and custom volumes.
type Volumes interface {
	instances.Volumes
	volumes.Storage
	moves.Storage
	replication.Storage
}

// openMachine constructs the services that manage this host's pools, networks, images and instances.
func (d *Daemon) openMachine() {
	var unpacked images.Unpacked
	var poolOwner func(context.Context, storage.Pool) string
	if d.cfg.Storage == nil {
		manager := storage.New(storage.Config{Dir: d.cfg.Paths.Dir, DatabaseDir: d.cfg.Paths.database(), Log: d.log})
		d.cfg.Storage, d.cfg.Volumes, unpacked = manager, manager, poolImages{d, manager}
		poolOwner = manager.PoolOwner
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
	d.openFailover()
	if d.cfg.Network == nil {
		manager := network.New(network.Config{
			Dir: d.cfg.Paths.Dir, Owner: func() string { return d.builder.ClusterID() }, Log: d.log,
			OnHealthChange: func(id string) { d.applier.Recheck(id) }, MACPattern: d.macPattern, ContainerPID: d.containerPID,
			Peers: d.protectedPeers,
		})
		defer d.wg.Go(func() { manager.WatchFirewall(d.ctx) }) // once the applier exists
		d.cfg.Network, d.cfg.NICs = manager, manager
		d.forwarder = forwards.NewReconciler(d.env, manager, d.cfg.Paths.forwards(), d.failover.Expired)
	}
	proxies := d.openProxies()
	// Supported calls other programs. It is started here, so that the first request need not wait for them.
	d.wg.Go(func() { d.cfg.Storage.Supported() })
	locks := new(volumelock.Table)
	needed := func(pool, volume string) string { return entities.VolumeKey(d.local.Config(), pool, volume) }
	if host, ok := d.cfg.Network.(overlay.Host); ok {
		d.tunnels = &overlay.Planner{Host: host, Lookup: d.cfg.Lookup, ListensOnAll: d.listensOnAll}
	}
	d.machine = entities.NewMachine(entities.MachineConfig{
		Tunnels: d.tunnels,
		Records: d.local, Storage: d.cfg.Storage, Network: d.cfg.Network, Failpoint: d.cfg.Failpoint,
		Locks:            locks,
		PurgeSnapshots:   func(ctx context.Context, id string) error { return d.snapshots.Purge(ctx, id) },
		RemoveContainers: d.removeUnknownContainers,
		InstanceName:     d.recordedInstanceName,
		PoolOwner:        poolOwner,
		Needed:           needed,
	})
	d.entities = entities.NewService(d.env, d.machine)
	d.images = images.New(images.Config{
		Dir: d.cfg.Paths.images(), DatabaseDir: d.cfg.Paths.database(), Env: d.env, Peer: d.peers.To, Unpacked: unpacked,
		Architectures: hardware.Architectures(), Agent: "Incus " + api.Version + " (Linux; " + hardware.Architecture() + ")",
		Dial: d.cfg.DialImages,
	})
	pool := func(name string) (storage.Pool, error) { return d.machine.Pool(d.current.ID(), name) }
	d.archives = backups.OpenStore(backups.StoreConfig{
		Dir: d.cfg.Paths.backups(), Volumes: backupVolumes{d}, Now: d.cfg.Now, ClockAgrees: d.clockAgrees, Log: d.log,
	})
	d.snapshots = snapshots.New(snapshots.Config{
		Env: d.env, Volumes: d.cfg.Volumes, Pool: pool, OnPurge: d.archives.Purge,
	})
	replicas := replication.NewReplicas(replication.Config{
		Env: d.env, Storage: d.cfg.Volumes, Volumes: d.entities, Pool: pool, Memory: d.cfg.Memory, Peer: d.peers.To,
	})
	departures := moves.LoadDepartures(d.local, d.log)
	containers := instances.NewContainers(instances.Config{
		Env: d.env, Runtime: d.cfg.Runtime, Volumes: d.cfg.Volumes, Images: d.images, NICs: d.cfg.NICs, Peer: d.peers.To,
		Pool: pool, Snapshots: d.snapshots, Departures: departures, Replicas: replicas, VolumeLocks: locks, AttachAudit: d.audit.Attach,
		Records: d.local, Leases: d.failover, Proxies: proxies, GuestDir: guests, Architecture: hardware.Architecture(),
	})
	d.replication = replication.New(replicas, containers)
	d.moves = moves.New(moves.Config{
		Env: d.env, Storage: d.cfg.Volumes, Pools: d.cfg.Storage, Departures: departures, Locks: locks, Pool: pool, Peer: d.peers.To,
		Instances: containers, RecordVolume: d.entities.RecordMoved, SnapshotsInUse: d.snapshots.Pinned,
		HasBackups: d.archives.Has, Needed: needed, Replicas: d.replication,
	})
	d.instances = instances.NewService(containers, d.moves)
	d.volumes = volumes.New(volumes.Config{
		Env: d.env, Storage: d.cfg.Volumes, Locks: locks, Entities: d.entities, Snapshots: d.snapshots, Instances: d.instances,
		ServeFiles: d.cfg.Runtime.Files, Peer: d.peers.To,
	})
	d.applier = entities.NewApplier(d.env, d.machine, d.local.ReplicaIDs)
	d.builder = entities.NewBuilder(d.applier)
	d.openCatalog()
	d.openBackups()
}

// snapshotVolume takes a scheduled snapshot of a custom volume.
func (d *Daemon) snapshotVolume(ctx context.Context, id string, req snapshots.Request) error {
	_, err := d.volumes.CreateSnapshot(ctx, id, req)
	return err
}

// removeUnknownContainers kills and removes the containers that have no row, for a reset.
func (d *Daemon) removeUnknownContainers(ctx context.Context) error {
	ids, err := d.instances.UnknownContainers(d.current.Local().View)
	if err != nil {
		return err
	}
	return d.instances.Discard(ctx, ids)
}

// serveGuests serves the guest API until the daemon stops.
func (d *Daemon) serveGuests() {
	if d.guest == nil {
		return
	}
	ln, err := d.listenWithBallast(func() (net.Listener, error) { return d.guest.Listen(d.cfg.Paths.guest()) })
	if err != nil {
		d.log.Warn("cannot listen for the guest API", "err", err)
		return
	}
	context.AfterFunc(d.ctx, func() { d.guest.Close() })
	d.wg.Go(func() {
		if err := d.guest.Serve(ln); err != nil {
			d.log.Warn("guest API listener failed", "err", err)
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

// runOverlays keeps the overlay networks in step with the cluster, unless the network drivers are a fake without them.
func (d *Daemon) runOverlays() {
	if d.tunnels != nil {
		overlay.Run(d.ctx, overlay.Config{Env: d.env, Planner: d.tunnels})
	}
}

func (d *Daemon) containerPID(id string) int {
	status, err := d.cfg.Runtime.State(id)
	if err != nil {
		return 0
	}
	return status.PID
}

// closeMachine stops the networks' processes if the containers were stopped. Otherwise those that are in use keep running.
// Pools and interfaces stay.
func (d *Daemon) closeMachine() {
	manager, ok := d.cfg.Network.(*network.Manager)
	if !ok {
		return
	}
	release := manager.Detach
	if d.containersStopped.Load() {
		release = manager.Close
	}
	if err := release(); err != nil {
		d.log.Error("cannot stop the networks' processes", "err", err)
	}
}

// macPattern returns the pattern for the MAC addresses of a project's bridges.
func (d *Daemon) macPattern(project string) string {
	if view := d.current.Local(); view != nil {
		return view.MACPattern(project)
	}
	return ""
}
