package network

import (
	"fmt"
	"testing"
)

func TestPhysicalInterfaceIsRestoredAfterUnplug(t *testing.T) {
	dir := t.TempDir()
	m := newTestManager(t, dir, "c1")
	pair(t, "given0", "far0")
	looks := func() string {
		t.Helper()
		link, err := linkByName("given0")
		must(t, err)
		return fmt.Sprint(link.Attrs().MTU, link.Attrs().HardwareAddr)
	}
	before := looks()
	p, err := m.Plug(t.Context(), NIC{Container: "c1", Device: "eth0", Kind: "physical", Parent: "given0", HWAddr: "10:66:6a:00:00:07", MTU: 1400})
	must(t, err)
	if got := looks(); p.Link != "given0" || got != "1400 10:66:6a:00:00:07" {
		t.Errorf("%+v is %q", p, got)
	}
	must(t, newTestManager(t, dir, "c1").Unplug(t.Context(), "c1", ""))
	if got := looks(); got != before {
		t.Errorf("it was %q, and is %q", before, got)
	}
}
