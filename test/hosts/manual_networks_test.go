package hosts

import (
	"fmt"
	"testing"
)

// These tests run the transcripts of the guides on networks.

// launchSite launches a container on server1 whose web server answers "hello" at a port.
func (m *manual) launchSite(name, network string, port int) {
	m.t.Helper()
	m.on("server1").sh(fmt.Sprintf(`incus launch debian/13 %[1]s --network %[2]s --target server1; incus wait %[1]s ipv4
		incus exec %[1]s -- sh -c 'echo hello >/root/index.html; busybox httpd -p %[3]d -h /root'`, name, network, port), "")
}

//test:long
func TestManualNetworks(t *testing.T) {
	m := newManual(t, "docs/how-to/networks.md").cluster(3).bridge().image()
	m.before["Container NICs"] = func() { m.on("server1").incus("launch", "debian/13", "web1", "--target", "server1") }
	m.run()
}

//test:long
func TestManualForwards(t *testing.T) {
	m := newManual(t, "docs/how-to/forwards.md").cluster(2).image()
	m.on("server1").sh("incus network create net0 bridge.mode=overlay; incus create debian/13 db --network net0", "")
	m.before["On an overlay"] = func() { m.launchSite("web", "net0", 80) }
	m.run()
}

//test:long
func TestManualPorts(t *testing.T) {
	m := newManual(t, "docs/how-to/ports.md").cluster(1).bridge().image()
	m.before["Publish a port"] = func() { m.launchSite("web1", "incusbr0", 8080) }
	m.run()
}
