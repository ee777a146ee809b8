//go:build vm

package vm

import (
	"fmt"
	"testing"
)

// TestFormingByHostName forms a cluster with an overlay on hosts that resolve their own names to 127.0.1.1, as Debian sets them up.
func TestFormingByHostName(t *testing.T) {
	one, two := newGuest(t, "server1"), newGuest(t, "server2")
	for _, g := range []*guest{one, two} {
		g.sh(fmt.Sprintf(`sed -i.original 's/^[0-9.]* %[1]s$/127.0.1.1 %[1]s/' /etc/hosts`, g.name))
		defer g.sh("mv /etc/hosts.original /etc/hosts")
		g.says("getent ahostsv4 "+g.name, `^127\.0\.1\.1 `)
	}
	one.answer("yes", "server1", "server1", "no", "", "no", "yes", "dir")
	two.answer("yes", "server2", "yes", "yes", one.sh("incus cluster add -q server2"), "yes")
	one.says("incus cluster list -c us -f csv", "^https://server1:8443,ONLINE\nhttps://server2:8443,ONLINE$")

	one.importTiny()
	one.sh("incus launch tiny a --target server1; incus launch tiny b --target server2")
	address := one.await("incus list b -f csv -c 4", `^([\d.]+) `)
	one.await("incus list a -f csv -c 4", `^[\d.]+ `)
	one.sh("incus exec b -- sh -c 'cd /root; echo hello >index.html; busybox httpd -p 80'")
	one.await("timeout 60 incus exec a -- busybox wget -qO- http://"+address, "^hello$")
	one.await("incus cluster doctor | grep -cE 'tunnel_|address_|not_listening'", "^0$")
}
