package merge

import (
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// planPools makes each pool this member's part of one of the cluster's, or drops it if nothing uses it.
func (p *planner) planPools() {
	used := p.usedPools()
	for _, own := range p.own.Pools {
		r := refOf(&own)
		theirs, exists := p.cluster.Pool(p.nameOf(r))
		if exists && canBePartOf(&own, theirs) {
			p.keepPool(r, &own, theirs)
			continue
		}
		if !used[own.Name] && !p.requested[r] {
			p.describe(r, "is empty, and is dropped")
			p.plan.Conversions = append(p.plan.Conversions, entities.Conversion{From: own.ID})
			continue
		}
		candidates := collect.Filter(p.cluster.Entities(state.EntityPool), func(e *state.Entity) bool {
			_, isClaimed := p.claimed[refOf(e)]
			return canBePartOf(&own, e) && !isClaimed
		})
		if len(candidates) == 1 && p.suggest(r, candidates[0].Name) {
			p.keepPool(r, &own, candidates[0])
			continue
		}
		p.conflict(r, errNoPool(r, &own, p.nameOf(r), candidates))
	}
}

// usedPools returns the names of the pools that have volumes, or that a device names.
func (p *planner) usedPools() map[string]bool {
	used := collect.Set(collect.Map(p.own.Volumes, func(e state.Entity) string { return e.Pool }))
	add := func(devices map[string]map[string]string) {
		for _, device := range devices {
			used[device["pool"]] = true
		}
	}
	for _, profile := range p.own.Profiles {
		add(profile.Devices)
	}
	for _, i := range p.own.Instances {
		add(i.Devices)
	}
	return used
}

// canBePartOf reports whether the volumes of a pool are usable with the settings of one of the cluster's.
func canBePartOf(own, theirs *state.Entity) bool {
	return theirs.Created && !theirs.Deleting && layoutOf(own) == layoutOf(theirs)
}

func layoutOf(pool *state.Entity) string { return storage.Layout(pool.Type, pool.Config) }

func errNoPool(r ref, own *state.Entity, name string, candidates []*state.Entity) *api.Error {
	refusal := api.Errorf(api.Conflict, "the cluster has no pool %q with the driver %s", name, layoutOf(own))
	if len(candidates) > 0 {
		return refusal.WithHint("%s", r.renameHint(candidates[0].Name))
	}
	return refusal.WithHint("create a pool with that driver on a member: incus storage create NAME %s. Unless it has the same name, %s",
		layoutOf(own), r.renameHint("NAME"))
}

func (p *planner) keepPool(r ref, own, theirs *state.Entity) {
	if keys := differingKeys(own.Config, theirs.Config); len(keys) > 0 {
		p.describe(r, "becomes this member's part of the cluster's pool %q, with the cluster's values of %s", theirs.Name, enumerate(keys))
	} else {
		p.describe(r, "becomes this member's part of the cluster's pool %q", theirs.Name)
	}
	p.keep(own, theirs)
}

// keep makes a pool or network of the server its part of one of the cluster's.
func (p *planner) keep(own, theirs *state.Entity) {
	p.checkUsable(own)
	p.plan.Kept = append(p.plan.Kept, api.JoinKept{Entity: theirs.Kind, Name: theirs.Name, ID: theirs.ID, OwnID: own.ID})
	p.plan.Conversions = append(p.plan.Conversions, entities.Conversion{From: own.ID, To: theirs.ID})
}

// checkUsable reports a pool, network or volume that has failed on the server.
func (p *planner) checkUsable(e *state.Entity) {
	if part := e.Members[p.own.MemberID]; part.Status == state.EntityErrored || part.Status == state.EntityUnavailable {
		p.conflict(refOf(e), api.Errorf(api.Unavailable, "it has the status %s: %s", part.Status, part.Reason).
			WithHint("repair or delete it first"))
	}
}

func (p *planner) importVolumes() {
	running := map[ref][]string{} // the instances that have each volume mounted
	p.eachDevice(func(i *state.Instance, _ string, device map[string]string) {
		if r, isVolume := p.volumeOf(i.Project, device); isVolume && i.Running {
			running[r] = collect.Union(running[r], i.Name)
		}
	})
	for _, own := range p.own.Volumes {
		r, w := refOf(&own), p.rewriterIn(own.Project)
		row := state.EntityRecover{
			ID: own.ID, Kind: own.Kind, Project: p.projectName(own.Project), Pool: w.pool(own.Pool), Name: p.nameOf(r), Type: own.Type,
			Description: own.Description, Config: own.Config, CreatedAt: own.CreatedAt,
		}
		p.checkUsable(&own)
		if users := running[r]; len(users) > 0 && (row.Name != own.Name || row.Project != own.Project) {
			p.conflict(r, api.Errorf(api.InUse, "it cannot be renamed or change its project while it is mounted").
				WithHint("stop %s first", enumerate(users)))
		}
		if key := p.own.VolumeKeys[own.ID]; key != "" && p.target(r) != r {
			p.conflict(r, api.Errorf(api.InUse, "it gets another name or pool, but the server key %s names it", key).
				WithHint("unset that key, and set it again after the join"))
		}
		if row.Name != own.Name {
			p.describe(r, "is renamed to %q", row.Name)
		}
		if slices.ContainsFunc(p.cluster.Volumes(row.Pool, row.Project, row.Name), func(e *state.Entity) bool { return e.ID != own.ID }) {
			p.describe(r, "keeps its name, which a volume of another member has too; commands need --target, and moves or replicas to that member a rename")
		}
		p.warnOfBackups(r, own.Config)
		p.add(r, w.needs, state.JoinImport{Entity: &row})
		p.importSnapshots(r, own.ID)
		p.plan.Conversions = append(p.plan.Conversions, entities.Conversion{From: own.ID, To: own.ID})
	}
}

// importSnapshots adds the snapshots of an instance or a volume.
func (p *planner) importSnapshots(parent ref, id string) {
	rows := collect.Map(p.own.Snapshots[id], p.rewriterIn(parent.project).snapshot)
	_, isMerged := p.cluster.Project(p.projectName(parent.project))
	for _, batch := range state.SnapshotBatches(state.SnapshotAdd{}, rows) {
		r := ref{"snapshots of " + parent.kind, parent.project, parent.name}
		p.add(r, []string{parent.String()}, state.JoinImport{Snapshots: batch.Snapshots, InOwnProject: !isMerged})
	}
}
