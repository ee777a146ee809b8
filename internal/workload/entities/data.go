package entities

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// maxNamed limits the instances and volumes that one error names.
const maxNamed = 100

func abbreviated(names []string) string {
	if len(names) <= maxNamed {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamed], ", "), len(names)-maxNamed)
}

// predecessorContents names, by pool, the irreplaceable data of the member replaced and of the awaited members called name.
func predecessorContents(view *raftstore.View, name, replaced string) map[string][]string {
	var members []string
	if replaced != "" {
		members = append(members, replaced)
	}
	for _, r := range view.AwaitedMembers() {
		if r.Name == name {
			members = append(members, r.ID)
		}
	}
	data, contents := view.DataOf(members...), map[string][]string{}
	for _, i := range data.Instances {
		contents[i.Pool] = append(contents[i.Pool], "instance "+i.String())
	}
	for _, v := range data.Volumes {
		contents[v.Pool] = append(contents[v.Pool], "volume "+v.String())
	}
	if replaced != "" {
		for pool, copies := range view.OnlyCopiesOn(replaced) {
			contents[pool] = append(contents[pool], copies...)
		}
	}
	return contents
}

// LocalData lists the pools, networks, instances and volumes on this host, with or without rows. It needs no quorum.
// Of a pool whose disk is missing, it lists only the contents that have rows.
func (b *Builder) LocalData(ctx context.Context) (api.MemberData, error) {
	m, self, view := b.applier.machine, b.applier.env.Store.ID(), b.applier.env.Store.Local()
	data := view.DataOf(self)
	roots := collect.Set(collect.Map(view.InstancesOn(self), (*state.Instance).Root))
	volumes := collect.Set(data.Volumes)
	for _, n := range m.cfg.Records.Resources() {
		item := api.DataItem{ID: n.ID, Project: n.Project, Name: n.Name, Source: n.Config["source"], Unknown: n.Owner != self}
		switch {
		case !n.Done || item.Unknown && n.Retention == "": // it is about to be removed
		case n.Kind == state.EntityNetwork:
			data.Networks = append(data.Networks, item)
		case n.Kind == state.EntityPool:
			data.Pools = append(data.Pools, item)
			if err := m.addUnknown(ctx, &data, n, roots, volumes); err != nil {
				return data, fmt.Errorf("list storage pool %q: %w", n.Name, err)
			}
		}
	}
	return data, nil
}

// addUnknown adds the contents of a pool to data, except for the given root volumes and custom volumes.
func (m *Machine) addUnknown(ctx context.Context, data *api.MemberData, pool localstore.Resource, roots map[string]bool, volumes map[api.DataItem]bool) error {
	contents, err := m.listPool(ctx, poolFrom(pool))
	if err != nil && !errors.Is(err, api.Unavailable) {
		return err
	}
	for _, v := range contents {
		switch item := (api.DataItem{Project: v.Project, Name: v.Name, Pool: pool.Name}); {
		case v.Kind == storage.KindContainer && !roots[v.ID]:
			item.Name, item.Unknown = v.ID, true
			if project, name, ok := m.cfg.InstanceName(ctx, poolFrom(pool), v); ok {
				item.Project, item.Name = project, name
			}
			data.Instances = append(data.Instances, item)
		case v.Chain() != "":
			data.Volumes = append(data.Volumes, api.DataItem{Name: v.Key(), Pool: pool.Name, Unknown: true})
		case v.Kind == storage.KindCustom && !volumes[item]:
			item.Unknown = true
			data.Volumes = append(data.Volumes, item)
		}
	}
	return nil
}
