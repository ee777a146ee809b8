package entities

import (
	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// A goal is the desired state of one entity on this member. The observed state is in the member's records.
type goal struct {
	// ID, Kind, Project, Pool, Name and Type are the entity's.
	ID, Kind, Project, Pool, Name, Type string
	// Config has all keys, the cluster's and this member's own.
	Config map[string]string
	// Revision is that of the entity.
	Revision uint64
	// Member is the ID of this member.
	Member string
	// Mark is the ID of a former member whose place this one has taken, or empty. The entity may still be on the
	// disks of that member, marked with this ID.
	Mark string
	// MustExist is true for an inherited volume, which is marked as lacking data instead of being created empty.
	MustExist bool
}

// goalOf returns the desired state of a row for the member self, given its part.
func goalOf(row *state.Entity, part state.EntityMember, self string) goal {
	return goal{
		ID: row.ID, Kind: row.Kind, Project: row.Project, Pool: row.Pool, Name: row.Name, Type: row.Type,
		Config: collect.Merge(row.Config, part.Config), Revision: row.Revision, Member: self, Mark: part.Mark,
	}
}

// goalAsRecorded returns the goal that leaves an entity unchanged.
func goalAsRecorded(n localstore.Resource) goal {
	return goal{
		ID: n.ID, Kind: n.Kind, Project: n.Project, Pool: n.Pool, Name: n.Name, Type: n.Type,
		Config: n.Config, Revision: n.Revision, Member: n.Owner, Mark: n.Mark,
	}
}

// record returns the record that is written before anything is created.
func (g goal) record() localstore.Resource {
	return localstore.Resource{
		ID: g.ID, Owner: g.Member, Kind: g.Kind, Project: g.Project, Pool: g.Pool, Name: g.Name, Type: g.Type,
		Config: g.Config, Revision: g.Revision, Mark: g.Mark,
	}
}
