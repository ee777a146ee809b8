package instances

import (
	"maps"

	"github.com/google/uuid"

	"incusd/internal/instances/idmap"
	"incusd/internal/state"
)

// missingIdentity returns new values for the identifying keys that a user has unset.
func missingIdentity(i *state.Instance) map[string]string {
	missing := map[string]string{}
	for _, key := range []string{"volatile.uuid", "volatile.uuid.generation", state.CloudInitIDKey} {
		if i.Config[key] == "" {
			missing[key] = uuid.NewString()
		}
	}
	return missing
}

// addVolatile chooses the volatile keys of a new instance.
func addVolatile(i *state.Instance) {
	id := uuid.NewString()
	i.Config["volatile.uuid"], i.Config["volatile.uuid.generation"] = id, id
	i.Config[state.CloudInitIDKey] = uuid.NewString()
	i.Config["volatile.apply_template"] = "create"
	maps.DeleteFunc(i.Config, func(key, _ string) bool { return idmap.IsKey(key) }) // those of the instance that a client has copied
	i.Config["volatile.last_state.idmap"] = "[]"                                    // the files on the disk belong to whom they belong inside
	if i.Image != "" {
		i.Config["volatile.base_image"] = i.Image
	}
}
