package entities

import (
	"errors"

	"incusd/api"
	"incusd/internal/state"
)

// explainInUse adds the commands that free an entity to the refusal of its deletion. They delete none of its users.
func explainInUse(e *state.Entity, err error) error {
	refusal, ok := errors.AsType[*api.Error](err)
	if !ok || refusal.Reason != api.InUse || refusal.Hint != "" {
		return err
	}
	switch e.Kind {
	case state.EntityVolume:
		return refusal.WithHint("detach it from each instance that incus storage volume show %[1]s %[2]s lists: "+
			"incus storage volume detach %[1]s %[2]s INSTANCE; for a profile, use detach-profile", e.Pool, e.Name)
	case state.EntityNetwork:
		return refusal.WithHint("detach it from each instance that incus network show %[1]s lists: "+
			"incus network detach %[1]s INSTANCE; for a profile, use detach-profile", e.Name)
	}
	return refusal.WithHint("incus storage show %s lists its users. Move each instance to another pool: incus move INSTANCE --storage POOL; "+
		"move volumes with incus storage volume move, and change the disks of profiles", e.Name)
}
