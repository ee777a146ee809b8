package api

import (
	"testing"

	"incusd/api"
)

func TestAllocationsNameTheirNetwork(t *testing.T) {
	b := newFixture(t)
	want := map[string]string{"10.1.0.1/24": "br1", "10.2.0.1/24": "br2"}
	for address, name := range want {
		b.send("POST", "/1.0/networks", `{"name":"`+name+`","config":{"ipv4.address":"`+address+`","ipv6.address":"none"}}`, 201)
	}
	all := get[[]api.NetworkAllocation](b, "/1.0/network-allocations")
	if len(all) != len(want) || all[0].Network != want[all[0].Address] || all[1].Network != want[all[1].Address] {
		t.Errorf("got %+v", all)
	}
}
