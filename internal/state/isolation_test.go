package state

import "testing"

func TestHostAddressesAreValidatedAndGoWithTheirMember(t *testing.T) {
	w := withBridge(t)
	w.rejectedWith("Not an IP address", KindHostAddresses, HostAddresses{MemberID: "id3", Addresses: []string{"fe80::1%}"}})
	w.rejectedWith("the limit is", KindHostAddresses, HostAddresses{MemberID: "id3", Addresses: make([]string, MaxHostAddresses+1)})
	w.must(KindHostAddresses, HostAddresses{MemberID: "id3", Addresses: []string{"192.0.2.3"}})
	if got := w.s.View().HostAddresses("id3"); len(got) != 1 {
		t.Errorf("the member has %q", got)
	}
	w.remove("id3", true)
	w.drop("id3")
	if got := w.s.View().HostAddresses("id3"); len(got) > 0 {
		t.Errorf("the removed member has %q", got)
	}
}
