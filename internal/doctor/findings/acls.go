package findings

import "incusd/api"

// An ACLBypass describes a proxy device that would be refused if it were new, and its remedy.
type ACLBypass struct{ Cause, Next string }

// aclBypasses reports warnings, because an error would stop the rollout that has introduced the check.
func (d *diagnosis) aclBypasses() {
	for _, b := range d.ACLBypasses {
		d.add(api.SeverityWarning, ACLBypassed, nil, b.Cause, b.Next)
	}
}
