package state

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

const (
	// restrictedInterval is the shortest replication.interval in a restricted project.
	restrictedInterval        = "restricted.replication.interval"
	defaultRestrictedInterval = "1m"

	// endReplicationHint says how to do without a replica.
	endReplicationHint = "unset " + ReplicationInterval + " and set " + ReplicationFailover + "=manual"
)

// replicationRestriction is keyRestriction for the keys of replication.
func (p *Project) replicationRestriction(key, value string) (rule, why string) {
	if key == ReplicationTarget && p.Config["restricted.cluster.target"] != allow {
		return "restricted.cluster.target", "Choosing the holder of a replica is forbidden"
	}
	text := cmp.Or(p.Config[restrictedInterval], defaultRestrictedInterval)
	shortest, _ := time.ParseDuration(text)
	if interval, _ := time.ParseDuration(value); key == ReplicationInterval && interval < shortest {
		return restrictedInterval, "The shortest interval in this project is " + text
	}
	return "", ""
}

// checkReplicationTarget rejects a new replication.target that names a witness, or no member or group.
func (tx *readTx) checkReplicationTarget(old, r *Replication) error {
	if r.Target == "" || r.Target == old.Target {
		return nil
	}
	if group, isGroup := strings.CutPrefix(r.Target, "@"); isGroup {
		if _, ok := groupOf(tx.Txn, group); !ok {
			return api.Errorf(api.NotFound, "Invalid %s: cluster group %q not found", ReplicationTarget, group).
				WithHint("see incus cluster group list")
		}
	} else if m, ok := memberTable.get(tx.Txn, "name", r.Target); ok {
		return m.CheckHost()
	} else {
		return api.Errorf(api.NotFound, "Invalid %s: cluster member %q not found", ReplicationTarget, r.Target).
			WithHint("see incus cluster list")
	}
	return nil
}

// checkVolumesOwned rejects a replicated instance that shares a custom volume, which a promotion would take from the others.
func (tx *readTx) checkVolumesOwned(r *Replication, i *Instance) error {
	if e := tx.sharedVolume(r, i); e != nil {
		return errSharedReplica(e)
	}
	return nil
}

// sharedVolume returns a custom volume of a replication that another instance mounts too, or nil.
func (tx *readTx) sharedVolume(r *Replication, i *Instance) *Entity {
	view := tx.view()
	for _, v := range r.Volumes[1:] {
		e, ok := entityTable.get(tx.Txn, primary, v.Parent)
		if ok && view.Mounts(i, e) && tx.isShared(e, i) {
			return e
		}
	}
	return nil
}

// checkUnreplicated rejects an instance that mounts a custom volume of a replicated one.
func (tx *readTx) checkUnreplicated(i *Instance, devices map[string]map[string]string) error {
	view := tx.view()
	for _, v := range attachedVolumes(tx.Txn, i, devices) {
		e, _ := entityTable.get(tx.Txn, primary, v.Parent)
		for _, r := range replicationTable.list(tx.Txn, "parent", v.Parent) {
			if other, ok := view.Instance(r.Instance); ok && view.Mounts(other, e) && view.wantsReplica(other) {
				return errSharedReplica(e)
			}
		}
	}
	return nil
}

// isShared reports whether another instance than i mounts a custom volume.
func (tx *readTx) isShared(e *Entity, i *Instance) bool {
	return len(tx.view().OtherUsers(e, i.ID)) > 0
}

func errSharedReplica(e *Entity) error {
	return api.Errorf(api.InUse, "A replicated instance cannot share the storage volume %q with another instance", e.Name).
		WithHint("detach the volume from one of them, or %s; a copy can omit it with -d DEVICE,type=none, "+
			"or use another with -d DEVICE,source=VOLUME", endReplicationHint)
}

// accountReplication updates the usage when a row is added (n is 1) or removed (n is -1).
func (tx *transaction) accountReplication(r *Replication, n int) {
	for _, v := range r.Volumes {
		if v.Size == 0 {
			continue
		}
		for _, pool := range []string{"", v.Pool} {
			u := usageIn(tx.Txn, v.Project, pool).withReplica(v.Size, n)
			tx.storeUsage(&u)
		}
	}
}

func (u usage) withReplica(size int64, n int) usage {
	u.size = u.size.plus(size, n)
	u.replicaSize = u.replicaSize.plus(size, n)
	return u
}

// permitReplica checks the replacement of the stored row old by r against the disk limits of the volumes' projects.
func (tx *readTx) permitReplica(old, r *Replication) error {
	for _, v := range r.Volumes {
		p, ok := projectOf(tx.Txn, v.Project)
		if !ok || !p.hasRules() || slices.Contains(old.Volumes, v) {
			continue
		}
		now := func(pool string) usage { return usageIn(tx.Txn, p.Name, pool) }
		after := func(pool string) usage {
			u := now(pool)
			for side, volumes := range [][]ReplicatedVolume{old.Volumes, r.Volumes} {
				for _, v := range volumes {
					if v.Project == p.Name && (pool == "" || pool == v.Pool) {
						u = u.withReplica(v.Size, 2*side-1)
					}
				}
			}
			return u
		}
		if err := tx.permit(p, inventory{others: now}, p, inventory{others: after}); err != nil {
			return api.AsError(err).
				WithHint("a replica counts each disk and snapshot of its instance a second time; see incus project info %s", p.Name)
		}
	}
	return nil
}
