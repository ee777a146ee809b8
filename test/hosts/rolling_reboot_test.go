package hosts

import (
	"fmt"
	"testing"
)

// TestRollingRebootKeepsDataAddressesAndForwards follows docs/maintenance.md with real containers.
func TestRollingRebootKeepsDataAddressesAndForwards(t *testing.T) {
	n := newOneNetwork(t)
	for i, web := range n.servers {
		n.members[0].incus("network", "forward", "create", "br0", fmt.Sprint("192.0.2.5", i), "target_address="+web.address)
	}
	for i, h := range n.members {
		via, name := n.members[(i+1)%len(n.members)], fmt.Sprint("web", i+1)
		serves := func() { // from the script that it had before
			t.Helper()
			via.incus("exec", name, "--", "busybox", "httpd", "-p", "80", "-h", "/root")
			if address := via.addressOf(name); address != n.servers[i].address {
				t.Fatalf("%s has the address %s, want %s", name, address, n.servers[i].address)
			}
			n.client.await(fetch(fmt.Sprint("192.0.2.5", i)), seen(name, "192.0.2.1"))
		}
		via.sh("incus cluster evacuate "+h.name+" --dry-run", name+` +\| migrate +\| server`)
		via.incus("cluster", "evacuate", h.name, "--force")
		via.sh("incus list -f csv -c sL | grep -v "+h.name+" | grep -c RUNNING", "^3$")
		h.stop()
		h.sh("nft flush ruleset", "")
		serves()
		h.start()
		h.incus("admin", "waitready")
		via.sh("incus cluster restore "+h.name+" --force; incus list -f csv -c sL "+name, "RUNNING,"+h.name+"$")
		serves()
	}
}
