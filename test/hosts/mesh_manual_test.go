package hosts

import (
	"testing"
	"time"

	"incusd/test/internal/servers"
)

//test:long
func TestManualSites(t *testing.T) {
	m := newManual(t, "docs/how-to/sites.md")
	i := m.asInternet()
	home := i.lan("router", "203.0.113.2", keepsPorts)
	one, two, rented := home.server("server1", "192.168.1.11"), home.server("server2", "192.168.1.12"), i.server("server3", "203.0.113.7")
	rented.distant(20*time.Millisecond, 0)
	for _, h := range []*host{one, two, rented} {
		h.path, m.byName[h.name] = m.tools, h
	}
	one.sh(`incus config set core.https_address=192.168.1.11:8443; incus cluster enable server1
		incus storage create local dir; incus profile device add default root disk path=/ pool=local`, "")
	two.joinLab(one)
	m.varies = []string{`\d+\.\d ms`}
	m.before["When a server fails"] = func() { m.powerOff(one) }
	m.image().run()
}

//test:long
func TestManualOverlay(t *testing.T) {
	m := newManual(t, "docs/how-to/overlay.md")
	servers.Need(t, "wireguard-go")
	m.before["incus exec web"] = func() { // the image's DHCP client does not configure the resolver
		m.on("server1").sh(`echo "nameserver $(incus network get net0 ipv4.address | cut -d/ -f1)" | incus file push - web/etc/resolv.conf`, "")
	}
	m.cluster(2).bridge().image().run()
}
