package findings

import (
	"fmt"

	"incusd/api"
)

// A BridgeOutage is a part of their network that instances would lose in a failover, because it is on their member's own bridge.
type BridgeOutage struct {
	// Code is BridgeSplit or TiedToHost.
	Code                  Code
	Member, Cause, Remedy string
	Instances             []api.RecordWithoutData
	// MayBeIntended says that they would lose only instances for which nobody has asked for a failover.
	MayBeIntended bool
	// HasHappened says that an evacuation of the member has moved them already.
	HasHappened bool
}

// bridgeOutages reports no errors, which would close the gate of a rollout.
func (d *diagnosis) bridgeOutages() {
	for _, o := range d.BridgeOutages {
		severity := api.SeverityWarning
		if o.MayBeIntended {
			severity = api.SeverityNotice
		}
		message := "A failover from %s would break the network of %s: %s"
		if o.HasHappened {
			message = "The evacuation of %s has broken the network of %s: %s"
		}
		d.add(severity, o.Code, []string{o.Member}, fmt.Sprintf(message, o.Member, listRecords(o.Instances), o.Cause), o.Remedy)
	}
}
