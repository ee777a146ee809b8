package validate

import (
	"cmp"
	"fmt"
	"maps"

	"incusd/internal/state"
)

// ProfileChange refuses a change of a restricted project's profile if one of its instances could not get the same devices
// directly. In other projects such a change is accepted, as in Incus, and may keep an instance from starting.
func ProfileChange(view *state.View, old, next *state.Profile) error {
	if !view.IsRestricted(next.Project) || maps.EqualFunc(old.Devices, next.Devices, maps.Equal) {
		return nil
	}
	changed, users, err := view.TryProfile(next)
	if err != nil {
		return nil // the command rejects it, and knows what the requestor may learn of the cause
	}
	byMember := map[string]*neighbors{}
	for _, i := range users {
		if i.Phase == state.InstanceDeleting {
			continue
		}
		if byMember[i.MemberID] == nil {
			byMember[i.MemberID] = &neighbors{view: changed}
		}
		before, after := withoutProfiles(view, i), withoutProfiles(changed, i)
		err := cmp.Or(checkDisks(changed, before, after), checkProxies(changed, before, after), checkNICs(changed, before, after))
		if err == nil {
			err = byMember[i.MemberID].checkChanged(before, after)
		}
		if err != nil {
			return fmt.Errorf("Instance %q has the profile: %w", i.Name, err) //nolint // it begins a message of the API
		}
	}
	return nil
}

// withoutProfiles returns a copy of an instance that has the keys and devices of its profiles as its own.
func withoutProfiles(view *state.View, i *state.Instance) *state.Instance {
	flat := *i
	flat.Config, flat.Devices = view.Expand(i)
	flat.Profiles = nil
	return &flat
}
