package merge

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// An Inventory has the complete objects of a standalone server.
type Inventory struct {
	// MemberID is the server's ID in its own database.
	MemberID    string             `json:"member_id"`
	Projects    []state.Project    `json:"projects"`
	Pools       []state.Entity     `json:"pools"`
	Networks    []state.Entity     `json:"networks"`
	Volumes     []state.Entity     `json:"volumes"`
	AddressSets []state.AddressSet `json:"address_sets"`
	ACLs        []state.ACL        `json:"acls"`
	Profiles    []state.Profile    `json:"profiles"`
	Images      []state.Image      `json:"images"`
	Aliases     []state.ImageAlias `json:"aliases"`
	Instances   []state.Instance   `json:"instances"`
	Forwards    []state.Forward    `json:"forwards"`
	// Snapshots has those of each instance and volume by its ID, the oldest first.
	Snapshots map[string][]state.Snapshot `json:"snapshots"`
	// Addresses has the IP addresses of the NICs on managed bridges, by instance ID and device.
	Addresses map[string]map[string][]string `json:"addresses"`
	// VolumeKeys has the server keys that name a volume, by the volume's ID.
	VolumeKeys map[string]string `json:"volume_keys"`
	// Unrestartable says why a running instance could not be restarted, by its ID.
	Unrestartable map[string]api.Error `json:"unrestartable,omitempty"`
	// Interfaces has the names of the host's interfaces, without the managed bridges.
	Interfaces []string `json:"interfaces,omitempty"`
	// Routes has the host's routes.
	Routes []network.Route `json:"routes,omitempty"`
	// NotImported is api.JoinPlan.NotImported.
	NotImported []string `json:"not_imported"`
}

// InventoryOf returns the rows of the standalone server with that ID. Addresses has only those on overlays, and VolumeKeys is empty.
func InventoryOf(view *state.View, member string) *Inventory {
	complete := func(kind string) []state.Entity {
		return values(collect.Filter(view.Entities(kind), func(e *state.Entity) bool {
			part, has := e.Members[member]
			return has && e.Created && !e.Deleting && !e.Filling && !part.NotCreated
		}))
	}
	own := &Inventory{
		MemberID: member, Projects: values(view.Projects()),
		Pools: complete(state.EntityPool), Networks: complete(state.EntityNetwork), Volumes: complete(state.EntityVolume),
		AddressSets: values(state.AddressSets.List(view, "")), ACLs: values(state.ACLs.List(view, "")),
		Profiles: values(view.Profiles()), Images: values(view.Images()), Aliases: values(view.ImageAliases()),
		Snapshots: map[string][]state.Snapshot{}, Addresses: map[string]map[string][]string{}, VolumeKeys: map[string]string{},
		NotImported: notImported(view),
	}
	for _, i := range view.Instances("") {
		if i.MemberID == member && i.Phase == state.InstanceCreated {
			own.Instances = append(own.Instances, *i)
			own.Snapshots[i.ID] = values(view.Snapshots(i.ID))
			own.Addresses[i.ID] = view.OverlayAddresses(i.ID)
		}
	}
	for _, volume := range own.Volumes {
		own.Snapshots[volume.ID] = values(view.Snapshots(volume.ID))
	}
	for _, n := range own.Networks {
		own.Forwards = append(own.Forwards, values(view.Forwards(n.ID))...)
	}
	return own
}

func values[T any](rows []*T) []T { return collect.Map(rows, func(row *T) T { return *row }) }

// notImported describes the settings that would grant access to the whole cluster, or change it.
func notImported(view *state.View) (all []string) {
	tokens := collect.Filter(view.Tokens(), func(t *state.Token) bool { return t.Ended == "" })
	add := func(n int, noun string) {
		if n > 0 {
			all = append(all, textfmt.Count(n, noun))
		}
	}
	add(len(view.Certificates()), "trusted client")
	add(len(tokens), "token")
	add(len(view.BackupRepositories()), "backup repository")
	add(len(view.Config()), "server key")
	return all
}

// addLeases adds the addresses that the instances have leased from an ordinary bridge.
func (own *Inventory) addLeases(view *state.View, bridge *state.Entity, leases []api.NetworkLease) {
	byHolder := map[string][]string{}
	for _, lease := range leases {
		if holder := state.LeaseHolder(lease); holder != "" {
			byHolder[holder] = append(byHolder[holder], lease.Address)
		}
	}
	for _, i := range own.Instances {
		_, devices := view.Expand(&i)
		for _, name := range slices.Sorted(maps.Keys(devices)) {
			if on := view.BridgeOf(i.Project, devices[name]); on == nil || on.ID != bridge.ID {
				continue
			}
			for _, holder := range i.LeaseHolders(name, devices[name]) {
				own.Addresses[i.ID][name] = append(own.Addresses[i.ID][name], byHolder[holder]...)
				delete(byHolder, holder) // a name belongs to the first NIC
			}
		}
	}
}

// unsettled names an object that the server is still creating, changing or deleting; "" if there is none.
func unsettled(view *state.View, member string) string {
	for _, m := range slices.Concat(view.Members(), view.Joining()) {
		if m.ID != member { // a cluster of one would leave it behind
			return fmt.Sprintf("the member %q of its own cluster", m.Name)
		}
	}
	for _, i := range view.InstancesOn(member) {
		if i.Phase != state.InstanceCreated || i.Operation().Kind != "" {
			return ref{kindInstance, i.Project, i.Name}.String()
		}
	}
	for _, kind := range []string{state.EntityPool, state.EntityNetwork, state.EntityVolume} {
		for _, e := range view.Entities(kind) {
			part, has := e.Members[member]
			isChanging := e.Deleting || e.Filling || part.Status == state.EntityPending || part.Revision < e.Revision
			if has && e.Created && !e.HasFailed() && (isChanging || e.Replacement.Instance != "") {
				return refOf(e).String()
			}
		}
	}
	if snapshots := view.UnsettledSnapshots(""); len(snapshots) > 0 {
		return fmt.Sprintf("snapshot %q", snapshots[0].Name)
	}
	if len(view.Moves()) > 0 {
		return "a move between pools or projects"
	}
	return ""
}
