package merge

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// nameProjects finds the projects that cannot be merged with the cluster's of the same name.
func (p *planner) nameProjects() {
	for _, own := range p.own.Projects {
		r := ref{kindProject, "", own.Name}
		theirs, exists := p.cluster.Project(p.nameOf(r))
		if !exists {
			continue
		}
		features := collect.Filter(differingKeys(own.Config, theirs.Config), func(key string) bool {
			return strings.HasPrefix(key, "features.") && own.Enabled(key) != theirs.Enabled(key)
		})
		if len(features) == 0 {
			continue
		}
		free := p.freeName(r, func(name string) bool {
			_, isTaken := p.cluster.Project(name)
			return !isTaken
		})
		if !p.suggest(r, free) {
			p.conflict(r, api.Errorf(api.Conflict, "it differs from the cluster's project %q in %s", theirs.Name, enumerate(features)).
				WithHint("%s", r.renameHint(free)))
		}
	}
}

func (p *planner) importProjects() {
	for _, own := range p.own.Projects {
		r := ref{kindProject, "", own.Name}
		row := own
		row.Name = p.nameOf(r)
		row.Config = p.projectConfig(&own)
		theirs, exists := p.cluster.Project(row.Name)
		switch {
		case p.failed[r.String()]:
		case exists:
			p.describeMerged(r, &row, theirs)
		case p.cluster.WouldOpen(&row):
			p.conflict(r, api.Errorf(api.UpgradeUnfinished, "the cluster would neither close its network nor filter its addresses").
				WithHint("finish the cluster's upgrade first, or set the project's %s and %s", networksKey, state.FilteringKey))
		default:
			if row.Name != own.Name {
				p.describe(r, "is imported as %q", row.Name)
			}
			p.add(r, nil, state.JoinImport{Project: &row})
		}
	}
}

// projectConfig rewrites the keys of a project that name pools, networks and ACLs.
func (p *planner) projectConfig(own *state.Project) map[string]string {
	w := p.rewriterIn(api.DefaultProject)
	config := rewriteKey(own.Config, networksKey, w.network)
	config = rewriteKey(config, "restricted.storage-pools.access", w.pool)
	config = rewriteKey(config, "restricted.networks.acls", w.acl)
	config = rewriteKey(config, "restricted.networks.subnets", func(entry string) string {
		network, _, _ := strings.Cut(entry, ":")
		return w.network(network) + entry[len(network):]
	})
	const poolLimit = "limits.disk.pool."
	for _, key := range slices.Sorted(maps.Keys(own.Config)) {
		if pool, isLimit := strings.CutPrefix(key, poolLimit); isLimit {
			delete(config, key)
			if _, exists := p.cluster.Pool(w.pool(pool)); exists { // otherwise the pool is dropped, or has a conflict
				config[poolLimit+w.pool(pool)] = own.Config[key]
			}
		}
	}
	return config
}

// describeMerged says what changes for the contents of a project that is merged with the cluster's.
func (p *planner) describeMerged(r ref, own, theirs *state.Project) {
	keys := collect.Filter(differingKeys(own.Config, theirs.Config), func(key string) bool { return !strings.HasPrefix(key, "features.") })
	if len(keys) > 0 {
		p.describe(r, "is merged with the cluster's project %q, with the cluster's values of %s", theirs.Name, enumerate(keys))
	} else if r.name != api.DefaultProject {
		p.describe(r, "is merged with the cluster's project %q", theirs.Name)
	}
	p.warnOfTenants(theirs.Name)
}
