package forwards

import (
	"fmt"
	"net/netip"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestDefaultTargetMatchesLastAndSNATNeedsTheAddress(t *testing.T) {
	f := &state.Forward{
		Config: map[string]string{api.ForwardTargetKey: "10.0.0.2"},
		Ports:  []api.NetworkForwardPort{{Protocol: "udp", ListenPort: "53", TargetAddress: "10.0.0.3", SNAT: true}},
	}
	for _, holder := range []bool{true, false} {
		var got string
		for _, r := range rulesOf(f, netip.MustParseAddr("192.0.2.1"), netip.MustParsePrefix("10.0.0.0/24"), holder) {
			got += fmt.Sprintf("%s/%s>%s/%s %t;", r.Protocol, r.ListenPorts, r.Target, r.TargetPorts, r.SNAT)
		}
		if want := fmt.Sprintf("udp/53>10.0.0.3/ %t;/>10.0.0.2/ false;", holder); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
