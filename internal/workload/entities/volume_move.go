package entities

import (
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// RecordMoved updates this member's record of a custom volume after a move has ended. The move has written or deletes the
// data. The row cannot change meanwhile.
func (s *Service) RecordMoved(view *state.View, id string) error {
	record, recorded := s.machine.record(id)
	row, exists := view.Entity(id)
	if !exists || row.Home() != s.env.Store.ID() {
		if !recorded {
			return nil
		}
		s.machine.usable.Delete(id)
		return s.machine.cfg.Records.ClearResource(id)
	}
	next := goalOf(row, row.Members[row.Home()], row.Home()).record()
	next.Done = true
	if recorded && isInPlace(record, row) && record.Name == row.Name && record.Revision == row.Revision {
		return nil
	}
	return s.machine.cfg.Records.SetResource(next)
}

// isInPlace reports whether a record has the pool and project of its row. It has not between a move and RecordMoved.
func isInPlace(record localstore.Resource, row *state.Entity) bool {
	return record.Pool == row.Pool && record.Project == row.Project
}
