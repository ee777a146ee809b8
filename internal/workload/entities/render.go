package entities

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/overlay"
)

// A Renderer builds API objects from the rows of one view. It builds them one by one, so that a long list can be
// streamed.
type Renderer struct {
	view *raftstore.View
	// members are the hosts, in the order in which they joined.
	members []*state.Member
}

// Show returns a Renderer for view.
func Show(view *raftstore.View) Renderer { return Renderer{view, view.Hosts()} }

// PoolRows returns the rows of the storage pools, by name.
func PoolRows(view *raftstore.View) []*state.Entity {
	return shown(view, view.Entities(state.EntityPool))
}

// Pool returns one storage pool as the whole cluster has it or, if target is not empty, as the member of that name has
// it.
func Pool(view *raftstore.View, name, target string) (*api.StoragePool, error) {
	e, err := poolRow(view, name)
	if err != nil {
		return nil, err
	}
	m, err := targeted(view, target)
	if err != nil {
		return nil, err
	}
	pool := Show(view).pool(e, m)
	return &pool, nil
}

// Pool returns the protocol's object of a storage pool, as the whole cluster has it.
func (s Renderer) Pool(e *state.Entity) api.StoragePool { return s.pool(e, nil) }

func (s Renderer) pool(e *state.Entity, m *state.Member) api.StoragePool {
	status, message := s.status(e, m)
	description, config := s.settings(e, m)
	return api.StoragePool{
		StoragePoolPut: api.StoragePoolPut{Config: config, Description: description},
		Name:           e.Name, Driver: e.Type, UsedBy: s.usedBy(e),
		Status: status, Message: message, Locations: s.locations(e),
	}
}

// NetworkRows returns the rows of the managed networks that a project sees, or of those of all projects.
func NetworkRows(view *raftstore.View, project string, all bool) []*state.Entity {
	if all {
		return shown(view, view.Entities(state.EntityNetwork))
	}
	rows := shown(view, view.EntitiesIn(state.EntityNetwork, view.Owner(project, state.ProjectFeatureNetworks)))
	return slices.DeleteFunc(rows, func(e *state.Entity) bool { return !view.ShowsNetwork(project, e.Name, true) })
}

// Network returns one managed network; see Pool.
func Network(view *raftstore.View, project, name, target string) (*api.Network, error) {
	e, err := NetworkRow(view, project, name)
	if err != nil {
		return nil, err
	}
	m, err := targeted(view, target)
	if err != nil {
		return nil, err
	}
	n := Show(view).network(e, m)
	return &n, nil
}

// Network returns the protocol's object of a managed network, as the whole cluster has it.
func (s Renderer) Network(e *state.Entity) api.Network { return s.network(e, nil) }

func (s Renderer) network(e *state.Entity, m *state.Member) api.Network {
	status, message := s.status(e, m)
	description, config := s.settings(e, m)
	return api.Network{
		NetworkPut: api.NetworkPut{Config: config, Description: description},
		Name:       e.Name, Type: e.Type, Managed: true, UsedBy: s.usedBy(e), Project: e.Project,
		Status: status, Message: message, Locations: s.locations(e),
	}
}

// VolumeRows returns the rows of the custom volumes on a pool that a project sees, or of those of all projects. If
// target is not empty, it returns only volumes that reside on the member of that name.
func VolumeRows(view *raftstore.View, pool, project string, all bool, target string) ([]*state.Entity, error) {
	if _, err := poolRow(view, pool); err != nil {
		return nil, err
	}
	member, err := targeted(view, target)
	if err != nil {
		return nil, err
	}
	var rows []*state.Entity
	if all {
		rows = view.Entities(state.EntityVolume)
	} else {
		rows = view.EntitiesIn(state.EntityVolume, view.Owner(project, state.ProjectFeatureVolumes))
	}
	return slices.DeleteFunc(shown(view, rows), func(e *state.Entity) bool {
		return e.Pool != pool || member != nil && e.Home() != member.ID
	}), nil
}

// Volume returns the protocol's object of a custom volume.
func (s Renderer) Volume(e *state.Entity) api.StorageVolume {
	return api.StorageVolume{
		StorageVolumePut: api.StorageVolumePut{Config: maps.Clone(e.Config), Description: e.Description},
		Name:             e.Name, Pool: e.Pool, Type: api.VolumeCustom, ContentType: e.Type,
		Project: e.Project, UsedBy: s.usedBy(e), CreatedAt: e.CreatedAt, Location: Location(s.view, e),
	}
}

// Location names the member that a volume is on. After a restore, that may be a member that has not returned.
func Location(view *raftstore.View, volume *state.Entity) string {
	return view.MemberName(volume.Home())
}

// ProfileRows returns the rows of the profiles that a project sees, or of those of all projects.
func ProfileRows(view *raftstore.View, project string, all bool) []*state.Profile {
	if all {
		return view.Profiles()
	}
	return view.ProfilesIn(view.Owner(project, state.ProjectFeatureProfiles))
}

// Profile returns one profile.
func Profile(view *raftstore.View, project, name string) (*api.Profile, error) {
	p, ok := view.Profile(view.Owner(project, state.ProjectFeatureProfiles), name)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Fetch profile: Profile not found")
	}
	profile := ShowProfile(p)
	return &profile, nil
}

// ShowProfile returns the protocol's object of a profile.
func ShowProfile(p *state.Profile) api.Profile {
	return api.Profile{
		ProfilePut: api.ProfilePut{Config: maps.Clone(p.Config), Description: p.Description, Devices: state.APIDevices(p.Devices)},
		Name:       p.Name, Project: p.Project, UsedBy: []string{},
	}
}

// Project returns one project.
func Project(view *raftstore.View, name string) (*api.Project, error) {
	p, ok := view.Project(name)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Project not found")
	}
	project := Show(view).Project(p)
	return &project, nil
}

// Project returns the protocol's object of a project.
func (s Renderer) Project(p *state.Project) api.Project {
	used := s.view.ProjectUsedBy(p.Name)
	if used == nil {
		used = []string{}
	}
	return api.Project{
		ProjectPut: api.ProjectPut{Config: schema.HidePasswords(p.Config), Description: p.Description}, Name: p.Name, UsedBy: used,
	}
}

// poolRow returns the row of a pool.
func poolRow(view *raftstore.View, name string) (*state.Entity, error) {
	row, ok := view.Pool(name)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Storage pool not found")
	}
	return row, nil
}

// NetworkRow returns the row of a network that a project sees.
func NetworkRow(view *raftstore.View, project, name string) (*state.Entity, error) {
	row, ok := view.Network(view.Owner(project, state.ProjectFeatureNetworks), name)
	if !ok || !view.ShowsNetwork(project, name, true) {
		return nil, api.Errorf(api.NotFound, "Network not found")
	}
	return row, nil
}

// shown leaves out entities that are being deleted. It keeps one that a member could not remove, as long as no other
// entity has its name, so that an administrator sees it.
func shown(view *raftstore.View, all []*state.Entity) []*state.Entity {
	return slices.DeleteFunc(slices.Clone(all), func(e *state.Entity) bool {
		return e.Deleting && !(e.HasFailed() && slices.Contains(view.Named(e.Kind, e.Project, e.Pool, e.Name), e))
	})
}

// targeted returns the member of that name, or nil if the name is empty. It refuses a witness.
func targeted(view *raftstore.View, target string) (*state.Member, error) {
	if target == "" {
		return nil, nil
	}
	return view.FindHost(target)
}

// settings returns the description and the configuration that clients see. The configuration has the cluster's keys. For
// one member, and for a server that is alone, it has that member's own keys too. What a client has written for one
// member is shown as it was written, also if cluster-wide settings were missing there.
func (s Renderer) settings(e *state.Entity, m *state.Member) (string, api.ConfigMap) {
	description, out := e.Description, api.ConfigMap{}
	maps.Copy(out, e.Config)
	id := ""
	switch {
	case m != nil:
		id = m.ID
		for _, name := range e.Hidden[id] {
			delete(out, name)
			if name == state.Description {
				description = ""
			}
		}
	case len(s.members) == 1 && !s.view.Cluster().Enabled:
		id = s.members[0].ID
	}
	maps.Copy(out, e.Members[id].Config)
	return description, out
}

// status returns the status of an entity on one member or, if m is nil, on all. An entity is not pending just because a
// member is offline: that member creates it when it returns.
func (s Renderer) status(e *state.Entity, m *state.Member) (status, message string) {
	if m != nil {
		part, ok := e.Members[m.ID]
		if !ok {
			return api.EntityPending, ""
		}
		return partStatus(e, part), part.Reason
	}
	var messages []string
	status = api.EntityCreated
	if !e.Created {
		status = api.EntityPending
	}
	for _, member := range s.members {
		part, ok := e.Members[member.ID]
		if !ok {
			continue
		}
		switch own := partStatus(e, part); {
		case own == api.EntityErrored:
			status = api.EntityErrored
		case own == api.EntityPending && !member.Offline && status != api.EntityErrored:
			status = api.EntityPending
		}
		if part.Reason != "" {
			messages = append(messages, fmt.Sprintf("%s: %s", member.Name, part.Reason))
		}
	}
	usable := func(m *state.Member) bool { return e.Members[m.ID].Status != api.EntityUnavailable }
	if status == api.EntityCreated && len(s.members) > 0 && !slices.ContainsFunc(s.members, usable) {
		status = api.EntityUnavailable
	}
	return status, strings.Join(messages, "; ")
}

// partStatus returns the status of a member's part. It is pending if the member has not reported on the latest
// revision.
func partStatus(e *state.Entity, part state.EntityMember) string {
	if part.Revision < e.Revision && part.Status != state.EntityErrored && !part.Failed {
		return api.EntityPending
	}
	return string(part.Status)
}

// locations names the members that have a part, in the order in which they joined.
func (s Renderer) locations(e *state.Entity) []string {
	out := []string{}
	for _, m := range s.members {
		if _, ok := e.Members[m.ID]; ok {
			out = append(out, m.Name)
		}
	}
	return out
}

func (s Renderer) usedBy(e *state.Entity) []string {
	if used := s.view.UsedBy(e); used != nil {
		return used
	}
	return []string{}
}

// MemberConfig lists the keys that a joining server is asked for: those that each member has for itself, of all pools
// and networks that are created. It takes the keys that the member memberID has set or, for a witness, the oldest host.
func MemberConfig(view *raftstore.View, memberID string) []api.ClusterMemberConfigKey {
	if view.IsWitness(memberID) {
		memberID = view.Hosts()[0].ID
	}
	out := []api.ClusterMemberConfigKey{}
	for _, e := range joinable(view) {
		for key := range e.Members[memberID].Config {
			if strings.HasPrefix(key, "volatile.") || !isOwnKey(e.Kind, e.Type, key) {
				continue
			}
			out = append(out, api.ClusterMemberConfigKey{
				Entity: e.Kind, Name: e.Name, Key: key, Description: fmt.Sprintf("%q property for %s %q", key, kindText(e.Kind), e.Name),
			})
		}
	}
	slices.SortFunc(out, func(a, b api.ClusterMemberConfigKey) int {
		return cmp.Or(cmp.Compare(a.Entity, b.Entity), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Key, b.Key))
	})
	return out
}

// JoinEntities lists the pools and networks that a server must create to join as name. It is never nil. replaced is the
// ID of the member whose place the server takes, or empty.
func JoinEntities(view *raftstore.View, name, replaced string) []api.JoinEntity {
	out, contents := []api.JoinEntity{}, predecessorContents(view, name, replaced)
	for _, e := range joinable(view) {
		config := maps.Clone(e.Config)
		maps.DeleteFunc(config, func(key, _ string) bool { return strings.HasPrefix(key, "user.") }) // nothing is created of them
		entity := api.JoinEntity{ID: e.ID, Kind: e.Kind, Project: e.Project, Name: e.Name, Type: e.Type, Config: config}
		if e.Kind == state.EntityPool {
			entity.Former, entity.Contents = view.FormerPools(e, name, replaced), contents[e.Name]
		}
		entity.Peers = overlay.Peers(view.View, e, replaced)
		out = append(out, entity)
	}
	return out
}

// joinable returns the entities that a joining server must create its part of.
func joinable(view *raftstore.View) []*state.Entity {
	var all []*state.Entity
	for _, kind := range sharedKinds() {
		all = append(all, view.Entities(kind)...)
	}
	return slices.DeleteFunc(all, func(e *state.Entity) bool { return !e.Created || e.Deleting })
}
