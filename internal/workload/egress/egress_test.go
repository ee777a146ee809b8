package egress

import (
	"net/netip"
	"testing"
)

func TestOnlyAddressesThatEverybodyReachesArePublic(t *testing.T) {
	for text, want := range map[string]bool{
		"93.184.215.14": true, "2a00:1450:4001:80e::200e": true, "::ffff:93.184.215.14": true, "172.15.255.255": true, "172.32.0.1": true,
		"127.0.0.1": false, "127.9.9.9": false, "::1": false, "0.0.0.0": false, "0.1.2.3": false, "::": false, "10.1.2.3": false, "172.16.0.1": false,
		"192.168.1.1": false, "169.254.1.1": false, "fe80::1%eth0": false, "fd00::1": false, "100.64.0.1": false, "192.0.0.8": false,
		"224.0.0.1": false, "ff02::1": false, "255.255.255.255": false, "240.0.0.1": false, "198.18.0.1": false, "192.0.2.1": false,
		"::ffff:127.0.0.1": false, "::127.0.0.1": false, "64:ff9b::a00:1": false, "2002:a00:1::": false, "fec0::1": false, "2001:db8::1": false,
	} {
		if got := IsPublic(netip.MustParseAddr(text)); got != want {
			t.Errorf("%s: %v", text, got)
		}
	}
}
