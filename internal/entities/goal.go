package entities

import (
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// A goal is what the cluster wants of one entity on this member. What the member has made of it stands in its notes.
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
}

// goalOf returns what the row wants on the member self, which has that part of the entity.
func goalOf(row *state.Entity, part state.EntityMember, self string) goal {
	return goal{
		ID: row.ID, Kind: row.Kind, Project: row.Project, Pool: row.Pool, Name: row.Name, Type: row.Type,
		Config: merged(row.Config, part.Config), Revision: row.Revision, Member: self, Mark: part.Mark,
	}
}

// goalAsNoted returns the goal of leaving an entity as it is.
func goalAsNoted(n localstore.Made) goal {
	return goal{
		ID: n.ID, Kind: n.Kind, Project: n.Project, Pool: n.Pool, Name: n.Name, Type: n.Type,
		Config: n.Config, Revision: n.Revision, Member: n.Owner, Mark: n.Mark,
	}
}

// note returns what is noted before anything is made.
func (g goal) note() localstore.Made {
	return localstore.Made{
		ID: g.ID, Owner: g.Member, Kind: g.Kind, Project: g.Project, Pool: g.Pool, Name: g.Name, Type: g.Type,
		Config: g.Config, Revision: g.Revision, Mark: g.Mark,
	}
}
