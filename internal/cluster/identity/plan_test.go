package identity

import (
	"testing"

	"incusd/internal/state"
)

func TestPlanOrdersTheRenewalSteps(t *testing.T) {
	for _, test := range []struct {
		name      string
		row       state.Member
		own, next string
		due       bool
		want      step
	}{
		{name: "nothing to do", row: state.Member{Fingerprint: "a"}, own: "a", want: stepNone},
		{name: "due", row: state.Member{Fingerprint: "a"}, own: "a", due: true, want: stepGenerate},
		{name: "pending", row: state.Member{Fingerprint: "a"}, own: "a", next: "b", due: true, want: stepPropose},
		{name: "pending, and not due by another clock", row: state.Member{Fingerprint: "a"}, own: "a", next: "b", want: stepPropose},
		{name: "in the row", row: state.Member{Fingerprint: "b", Former: "a"}, own: "a", next: "b", due: true, want: stepInstall},
		{name: "installed, a crash before the pending files were removed", row: state.Member{Fingerprint: "b", Former: "a"}, own: "b", next: "b", want: stepDiscard},
		{name: "installed", row: state.Member{Fingerprint: "b", Former: "a"}, own: "b", want: stepConfirm},
		{name: "another pending before the confirmation", row: state.Member{Fingerprint: "b", Former: "a"}, own: "b", next: "c", want: stepPropose},
		{name: "confirmed", row: state.Member{Fingerprint: "b"}, own: "b", want: stepNone},
		{name: "the files were exchanged by hand", row: state.Member{Fingerprint: "a"}, own: "x", due: true, want: stepNone},
		{name: "the pending pair belongs to nothing", row: state.Member{Fingerprint: "a"}, own: "x", next: "b", want: stepNone},
	} {
		if got := plan(&test.row, test.own, test.next, test.due); got != test.want {
			t.Errorf("%s: step %d, want %d", test.name, got, test.want)
		}
	}
}
