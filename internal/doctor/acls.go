package doctor

import (
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
)

// aclBypassesOf returns one bypass for each proxy device that has any.
func aclBypassesOf(view *state.View) (all []findings.ACLBypass) {
	for _, i := range view.Instances("") {
		last := ""
		for _, b := range view.RelayBypasses(i) {
			if b.Device != last {
				cause, next := b.Describe(i)
				all = append(all, findings.ACLBypass{Cause: cause, Next: next})
			}
			last = b.Device
		}
	}
	return all
}
