package hosts

import (
	"os"
	"testing"

	"incusd/test/internal/servers"
)

func TestOnlyATenantsNICRemovesTheHostsNamesFromASharedBridge(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft")
	l := newLab(t)
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	l.etcHosts = map[string]string{"server1": "192.0.2.77 payroll.example"}
	h := l.host("server1", "192.0.2.101")
	h.sh(`incus storage create local dir; incus image import --alias tiny `+servers.TinyImage(t)+`
		incus network create own ipv4.address=10.8.0.1/24; incus network create shared ipv4.address=10.9.0.1/24
		incus project create shop -c restricted=true -c features.images=false
		incus create tiny web -s local -n shared --project shop`, "")
	const lookUp, served = "timeout 1 busybox nslookup -type=a payroll.example ", `192\.0\.2\.77`
	h.await(lookUp+"10.9.0.1 || true", "REFUSED")
	h.sh(lookUp+"10.8.0.1", served)

	h.sh("incus network set shared dns.include_hosts=true", "")
	h.sh("incus cluster doctor 2>&1 || true", "host_names_served: The network shared ")
	h.sh("incus network unset shared dns.include_hosts; incus delete web --project shop", "")
	h.await(lookUp+"10.9.0.1 || true", served)
}
