package backups

import (
	"cmp"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
	"incusd/internal/workload/placement"
)

// A placeFunc returns the name of the member for a group, or "" to leave the choice to the restore. Each call counts for the next.
type placeFunc func(placement.Arrival) (member string, err error)

// A group is a set of subjects that disk devices connect, and that therefore need one member.
type group struct {
	placement.Arrival
	// restored has those subjects that the plan restores, and size the bytes of their backups.
	restored []*subject
	size     int64
}

// placeGroups sets the target of each restore. Among groups with the same freedom, the largest come first, which are the hardest
// to fit.
func (p *missingPlanner) placeGroups(missing []*subject, place placeFunc) {
	var groups []*group
	seen := map[*subject]bool{}
	for _, x := range missing {
		if x.Restore != nil && !seen[x] {
			groups = append(groups, p.newGroup(p.connected(x, seen)))
		}
	}
	slices.SortStableFunc(groups, func(a, b *group) int {
		return cmp.Or(cmp.Compare(p.freedom(a), p.freedom(b)), cmp.Compare(b.size, a.size))
	})
	for _, g := range groups {
		target, err := place(g.Arrival)
		for _, x := range g.restored {
			if err != nil {
				x.refuse(api.AsError(err).Hint+"; or choose a member with --target", "has no member to go to: %v", err)
			} else {
				x.Restore.Target = target
			}
		}
	}
}

// freedom ranks a group by its choice of members, so that a group that can go anywhere does not take the room of one that cannot.
func (p *missingPlanner) freedom(g *group) int {
	switch {
	case g.Member != "":
		return 0
	case slices.Contains(p.members, g.Former):
		return 1
	}
	return 2
}

// connected returns the subjects that share volumes with x, directly or through each other, and marks them as seen.
func (p *missingPlanner) connected(x *subject, seen map[*subject]bool) []*subject {
	all := []*subject{x}
	seen[x] = true
	for n := 0; n < len(all); n++ {
		for _, other := range slices.Concat(p.mounted(all[n]), p.users[all[n]]) {
			if !seen[other] {
				seen[other] = true
				all = append(all, other)
			}
		}
	}
	return all
}

func (p *missingPlanner) newGroup(subjects []*subject) *group {
	g := new(group)
	// A backup has one size for the instance and its volumes, which counts once for each pool that gets a part of it.
	type share struct{ backup, pool string }
	counted := map[share]bool{}
	for _, x := range subjects {
		g.Member, g.Former = cmp.Or(g.Member, x.member), cmp.Or(g.Former, x.Location)
		if x.Restore == nil {
			continue
		}
		g.restored = append(g.restored, x)
		if b := x.Restore.Backup; !counted[share{b.ID, x.pool}] {
			counted[share{b.ID, x.pool}] = true
			collect.Put(&g.Disk, x.pool, g.Disk[x.pool]+b.Size)
			g.size += b.Size
		}
		if !x.isVolume() {
			guess := &state.Instance{Project: x.Project, Name: x.Name, Profiles: []string{api.DefaultProfile}}
			g.Instances = append(g.Instances, cmp.Or(x.instance, guess))
			continue
		}
		for _, namesake := range p.byName[x.fullName()] {
			g.Avoid = append(g.Avoid, namesake.member)
		}
	}
	g.Project = g.restored[0].Project
	if len(g.Instances) > 0 {
		g.Project = g.Instances[0].Project
	}
	return g
}
