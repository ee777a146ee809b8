package replica

import (
	"testing"

	"incusd/api"
)

func TestMessageExplainsAReplicaThatDoesNotAdvance(t *testing.T) {
	for want, r := range map[string]api.Replica{
		"":                            {OwnerOnline: true, Holder: "m2", HolderOnline: true},
		"The owner is offline":        {Holder: "m2", HolderOnline: true, Failure: "outdated"},
		"The holder is offline":       {OwnerOnline: true, Holder: "m2"},
		"The replica is moving to m3": {OwnerOnline: true, Holder: "m2", NextHolder: "m3"},
		"no space left":               {OwnerOnline: true, Holder: "m2", NextHolder: "m3", Failure: "no space left"},
	} {
		if got := message(r); got != want {
			t.Errorf("%+v: %q, want %q", r, got, want)
		}
	}
}
