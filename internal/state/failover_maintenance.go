package state

import (
	"errors"
	"fmt"

	"incusd/api"
)

// describeRefusedClaim returns an error of CheckClaim as the reason of a state, which has no hint and so must name the member.
func (v *View) describeRefusedClaim(r *Replication, err error) string {
	if holder, ok := v.Member(r.Holder); ok && !holder.AcceptsInstances() && errors.Is(err, api.NotAuthorized) {
		return fmt.Sprintf("the holder %[1]s is evacuated; after its maintenance, run incus cluster restore %[1]s", holder.Name)
	}
	return api.AsError(err).Message
}

// HolderIsEvacuated reports whether a manual promotion has to end the evacuation of the holder.
func (v *View) HolderIsEvacuated(r *Replication) bool {
	holder, ok := v.Member(r.Holder)
	return ok && holder.Maintenance == MaintenanceEvacuated
}

// FailoverEndsWithout returns the instances with automatic failover if the removal of a member would leave too few
// members for it.
func (v *View) FailoverEndsWithout(member string) (all []*Instance) {
	if _, ok := v.Member(member); !ok || len(v.Members()) != minFailoverMembers {
		return nil
	}
	for _, r := range v.Replications() {
		if i, ok := v.Instance(r.Instance); ok && r.Protection.Auto {
			all = append(all, i)
		}
	}
	return all
}
