package network

import (
	"context"
	"os"
	"strings"
	"testing"
)

// Each case leaves the host as a crash after one step does, and a new Manager with another cluster's ID repeats the rename.
func TestRenameKeepsPluggedNICs(t *testing.T) {
	for _, done := range []string{"nothing", "files", "link", "everything"} {
		t.Run(done, func(t *testing.T) {
			dir := t.TempDir()
			m := newTestManager(t, dir, "c1")
			from := bridge("br8", nil)
			to := from
			to.Name = "br9"
			create(t, m, from)
			nic := NIC{Container: "c1", Device: "eth0", Kind: "bridged", Parent: from.Name, HWAddr: "10:66:6a:00:00:01"}
			nic.Settings.Host = Host{NetworkID: from.ID, Network: from.Name, Name: "web", IPv4: "10.77.0.9"}
			plugged, err := m.Plug(t.Context(), nic)
			must(t, err)
			link, err := linkByName(from.Name)
			must(t, err)
			switch done {
			case "files", "link":
				must(t, m.stopServer(from))
				must(t, os.Rename(m.dir(from), m.dir(to)))
				if done == "link" {
					must(t, renameLink(link, to.Name))
				}
			case "everything":
				must(t, m.Update(t.Context(), from, to))
			}
			must(t, m.Detach())

			m = newTestManager(t, dir, "c2")
			t.Cleanup(func() { _, _ = m.Unplug(context.Background(), "c1", ""), m.Delete(context.Background(), to) })
			must(t, m.Update(t.Context(), from, to))
			if port, _ := find(plugged.HostName); !isPortOf(port, to.Name) || port.Attrs().MasterIndex != link.Attrs().Index {
				t.Error("the NIC has lost its bridge")
			}
			if m.HasNICs(from.Name) || !m.HasNICs(to.Name) {
				t.Error("the NIC's record has the old parent")
			}
			if hosts, err := m.pluggedHosts(to.Name); !hosts["10.77.0.9"] {
				t.Errorf("dnsmasq knows %v: %v", hosts, err)
			}
			if r := rules(t); strings.Contains(r, from.Name) || !strings.Contains(r, to.Name) {
				t.Errorf("the rules are:\n%s", r)
			}
			nic.Parent, nic.Settings.Host.Network = to.Name, to.Name
			if isAdjusted, err := m.Adjust(t.Context(), nic); !isAdjusted {
				t.Errorf("the NIC would be replaced: %v", err)
			}
		})
	}
}
