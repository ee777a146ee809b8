package merge

import (
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// A rewriter replaces the names in one object of the server with those in the cluster, and collects the objects that it refers to.
type rewriter struct {
	*planner
	// project is that of the object on the server.
	project string
	needs   []string
}

// rewriterIn returns a rewriter for an object of a project.
func (p *planner) rewriterIn(project string) *rewriter {
	return &rewriter{planner: p, project: project, needs: []string{ref{kindProject, "", project}.String()}}
}

// owner returns the project of the server whose objects a project uses for a feature.
func (p *planner) owner(project, feature string) string {
	if row := p.projects[project]; row != nil && !row.Enabled(feature) {
		return api.DefaultProject
	}
	return project
}

// use returns the name in the cluster of an object that the rewritten one refers to.
func (w *rewriter) use(r ref) string {
	if !w.exists[r] {
		return r.base()
	}
	w.needs = collect.Union(w.needs, r.String())
	return w.nameOf(r)
}

func (w *rewriter) pool(name string) string { return w.use(ref{kindPool, "", name}) }

func (w *rewriter) volume(pool, name string) string {
	return w.use(ref{kindVolume, w.owner(w.project, state.ProjectFeatureVolumes), pool + "/" + name})
}

func (w *rewriter) profile(name string) string {
	return w.use(ref{kindProfile, w.owner(w.project, state.ProjectFeatureProfiles), name})
}

// networkObject rewrites the name of a network, an ACL or an address set.
func (w *rewriter) networkObject(kind, name string) string {
	return w.use(ref{kind, w.owner(w.project, state.ProjectFeatureNetworks), name})
}

func (w *rewriter) network(name string) string { return w.networkObject(kindNetwork, name) }

func (w *rewriter) acl(name string) string { return w.networkObject(kindACL, name) }

// rewriteList rewrites the entries of a list with commas. A list without a renamed entry keeps its spelling.
func rewriteList(list string, rewrite func(string) string) string {
	entries := api.ParseList(list)
	next := collect.Map(entries, rewrite)
	if slices.Equal(entries, next) {
		return list
	}
	return strings.Join(next, ",")
}

// rewriteKey returns a copy of a configuration, in which the list under a key is rewritten.
func rewriteKey(config map[string]string, key string, rewrite func(string) string) map[string]string {
	config = maps.Clone(config)
	if config[key] != "" {
		config[key] = rewriteList(config[key], rewrite)
	}
	return config
}

func (w *rewriter) devices(devices map[string]map[string]string) map[string]map[string]string {
	var next map[string]map[string]string
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		collect.Put(&next, name, w.device(devices[name]))
	}
	return next
}

func (w *rewriter) device(device map[string]string) map[string]string {
	next := maps.Clone(device)
	if state.IsVolumeDevice(device) {
		volume, _ := state.SplitVolume(device["source"])
		next["source"] = w.volume(device["pool"], volume) + device["source"][len(volume):]
	}
	if device["type"] == "disk" && device["pool"] != "" {
		next["pool"] = w.pool(device["pool"])
	}
	if r, key := w.networkOf(w.project, device); key != "" {
		next[key] = w.use(r)
	}
	return rewriteKey(next, state.ACLsKey, w.acl)
}

// networkOf returns the managed network of the server that a device uses, and the option that names it; "" if there is none.
func (p *planner) networkOf(project string, device map[string]string) (r ref, key string) {
	r, key = ref{kindNetwork, p.owner(project, state.ProjectFeatureNetworks), device["network"]}, "network"
	if r.name == "" {
		r, key = ref{kindNetwork, api.DefaultProject, device["parent"]}, "parent"
	}
	if device["type"] != "nic" || !p.exists[r] {
		return ref{}, ""
	}
	return r, key
}

// volumeOf returns the custom volume that a device of an instance mounts.
func (p *planner) volumeOf(project string, device map[string]string) (ref, bool) {
	name, _ := state.SplitVolume(device["source"])
	return ref{kindVolume, p.owner(project, state.ProjectFeatureVolumes), path.Join(device["pool"], name)}, state.IsVolumeDevice(device)
}

// expand is state.View.Expand on the server.
func (p *planner) expand(i *state.Instance) (config map[string]string, devices map[string]map[string]string) {
	config, devices = map[string]string{}, map[string]map[string]string{}
	for _, name := range i.Profiles {
		if profile := p.profiles[ref{kindProfile, p.owner(i.Project, state.ProjectFeatureProfiles), name}]; profile != nil {
			maps.Copy(config, profile.Config)
			maps.Copy(devices, profile.Devices)
		}
	}
	maps.Copy(config, state.WithoutEmpty(i.Config))
	maps.Copy(devices, i.Devices)
	return config, devices
}

// eachDevice calls visit for the expanded devices of all instances, in order.
func (p *planner) eachDevice(visit func(i *state.Instance, name string, device map[string]string)) {
	for _, i := range p.own.Instances {
		_, devices := p.expand(&i)
		for _, name := range slices.Sorted(maps.Keys(devices)) {
			visit(&i, name, devices[name])
		}
	}
}

// rules rewrites the subjects of an ACL's rules.
func (w *rewriter) rules(rules []api.NetworkACLRule) []api.NetworkACLRule {
	subject := func(entry string) string {
		if set, isSet := strings.CutPrefix(entry, "$"); isSet {
			return "$" + w.networkObject(kindAddressSet, set)
		}
		if !w.exists[ref{kindACL, w.project, entry}] { // an address, or a subnet with its slash
			return entry
		}
		return w.acl(entry)
	}
	return collect.Map(rules, func(rule api.NetworkACLRule) api.NetworkACLRule {
		rule.Source = rewriteList(rule.Source, subject)
		rule.Destination = rewriteList(rule.Destination, subject)
		return rule
	})
}

// snapshot rewrites the settings that a restore would bring back.
func (w *rewriter) snapshot(s state.Snapshot) state.Snapshot {
	if s.Instance != nil {
		s.Instance = new(*s.Instance)
		s.Instance.Profiles = collect.Map(s.Instance.Profiles, w.profile)
		s.Instance.Devices = w.devices(s.Instance.Devices)
	}
	s.Parts = collect.Map(s.Parts, func(part state.SnapshotPart) state.SnapshotPart {
		return state.SnapshotPart{ID: part.ID, Pool: w.pool(part.Pool), Volume: w.volume(part.Pool, part.Volume)}
	})
	return s
}
