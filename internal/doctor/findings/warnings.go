package findings

import (
	"incusd/api"
	"incusd/internal/state"
)

// A Warning is an open warning, or a problem about which the leader will raise one.
type Warning struct {
	state.Problem
	// Instance is the name of the entity, if that is an existing instance.
	Instance string
}

// repeatWarnings adds a finding for each warning about m that the catalog reports under code. The zero Member selects the
// warnings about the whole cluster. describe returns the cause and the next step; no cause means no finding.
func (d *diagnosis) repeatWarnings(code Code, m Member, describe func(Warning) (cause, next string)) {
	var members []string
	if m.ID != "" {
		members = []string{m.Name}
	}
	for _, kind := range kindsOf(code) {
		for _, w := range d.Warnings {
			if w.Type != kind.Type || w.Member != m.ID {
				continue
			}
			if cause, next := describe(w); cause != "" {
				d.addAbout(w.Entity, api.SeverityWarning, code, members, cause, next).WarningCode = string(kind.Code)
			}
		}
	}
}

// withStep returns the describe function of repeatWarnings for a cause that is the message after a prefix, and a fixed next step.
func withStep(prefix, next string) func(Warning) (string, string) {
	return func(w Warning) (string, string) { return prefix + w.Message, next }
}
