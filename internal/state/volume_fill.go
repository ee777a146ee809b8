package state

import "incusd/api"

// CheckFill is a pre-check of the command that creates a volume with Filling; the command checks again.
func (v *View) CheckFill(b *EntityCreate) error {
	tx := v.read()
	if e, taken := tx.named(b.Kind, b.Project, b.Pool, b.Name, b.MemberID); taken {
		return tx.entityExists(e, b.Name)
	}
	return tx.permitVolume(nil, &Entity{
		ID: b.ID, Kind: b.Kind, Project: b.Project, Pool: b.Pool, Name: b.Name, Type: b.Type, Config: b.Config,
	})
}

// CheckFilled rejects the use of a volume that a copy or an import is still writing, that a restore may yet
// replace, or whose data are missing.
func (e *Entity) CheckFilled() error {
	if e.isMarked() {
		return Subject{Project: e.Project, Pool: e.Pool, Name: e.Name, Volume: e}.ErrNoData()
	}
	if e.Replacement.isOpen() {
		return errVolumeReplacing(e)
	}
	if !e.Filling {
		return nil
	}
	return api.Errorf(api.Conflict, "The storage volume %q is still being created", e.Name).
		WithHint("see incus operation list; try again when it has ended, or delete the volume to cancel it")
}
