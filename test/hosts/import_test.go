package hosts

import (
	"path/filepath"
	"regexp"
	"testing"
)

func TestImportKeepsItsOverlayAddresses(t *testing.T) {
	one, two := twoMembers(t)
	archive := filepath.Join(t.TempDir(), "web.tar.gz")
	const leases = "incus network list-leases br0 -f csv | grep ^web, | cut -d, -f3 | sort | xargs"
	one.sh("incus network set br0 bridge.mode=overlay ipv6.dhcp.stateful=true; incus create tiny web -n br0 --target server1", "")
	former := one.sh(leases, `^10\.9\.0\.\d+ fd42:\S+$`)
	same := "^" + regexp.QuoteMeta(former) + "$"
	one.sh("incus export web "+archive, "")
	one.sh("incus import "+archive+" twin 2>&1", `(?s)former address 10\.9\.0\.\d+: another instance has it.*former address fd42:`)

	two.sh("incus delete web; incus import "+archive+" 2>&1", "^$")
	two.sh(leases, same)
	two.sh("incus start web", "")
	two.sh("echo "+two.addressOf("web"), "^"+regexp.QuoteMeta(regexp.MustCompile(`^\S+`).FindString(former))+"$")

	// A new network with the same subnet has another ID, as in a new cluster. A restricted project keeps the addresses too.
	one.sh(`incus delete -f web twin; incus network delete br0
		for m in server1 server2; do incus network create br0 --target $m; done
		incus network create br0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv6.address=fd42::1/64 ipv6.dhcp.stateful=true
		incus project create red -c restricted=true`, "")
	one.sh("export INCUS_PROJECT=red; incus import "+archive+"; "+leases+"; incus delete web", same)
}
