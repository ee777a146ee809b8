package state

import (
	"cmp"
	"maps"
	"strings"

	"incusd/api"
)

// InstanceRebuild is the body of "instance.rebuild", version 1. An instance gets another root file system in three
// steps, each of them one command: the new one is noted as the spare, it takes the place of the old one, which is now
// the spare, and the spare is gone. So whatever is cut off, the member finds in the row what is to be removed.
type InstanceRebuild struct {
	ID string `json:"id"`
	// Spare is the ID of the new root file system.
	Spare string `json:"spare,omitempty"`
	// Switch is true for the second step. Image is then the fingerprint that the new files come from, empty for none, and
	// Config has the keys that change with it; an empty value unsets a key.
	Switch bool              `json:"switch,omitempty"`
	Image  string            `json:"image,omitempty"`
	Config map[string]string `json:"config,omitempty"`
}

func applyInstanceRebuild(tx *transaction, b *InstanceRebuild) (any, error) {
	i, err := tx.wholeInstance(b.ID)
	if err != nil {
		return nil, err
	}
	i = i.Clone()
	switch {
	case b.Spare == "":
		i.SpareRoot = ""
	case i.Running:
		return nil, badRequest("Instance must be stopped to be rebuilt")
	case !b.Switch && i.SpareRoot != "":
		return nil, api.Errorf(api.Conflict, "The files that the instance had before are not removed yet").WithHint("try again in a moment")
	case !b.Switch:
		if err := checkKey("root file system ID", b.Spare); err != nil {
			return nil, err
		}
		i.SpareRoot = b.Spare
	case i.SpareRoot != b.Spare:
		return nil, api.Errorf(api.Conflict, "The instance is being rebuilt by another request")
	default:
		i.RootID, i.SpareRoot, i.Image = i.SpareRoot, i.Root(), b.Image
		maps.DeleteFunc(i.Config, func(key, _ string) bool { return strings.HasPrefix(key, "image.") })
		i.setConfig(b.Config)
		tx.emitInstance(i, "updated", nil)
	}
	instanceTable.put(tx, i)
	return nil, nil
}

// Root returns the ID of the instance's root file system.
func (i *Instance) Root() string { return cmp.Or(i.RootID, i.ID) }
