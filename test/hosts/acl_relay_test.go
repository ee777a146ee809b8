package hosts

import (
	"testing"

	"incusd/test/internal/servers"
)

func TestRelayIsRefusedBesideARuleOnTheClient(t *testing.T) {
	h := withContainers(t)
	client := h.outside()
	h.sh(`incus network acl create deny; incus network acl rule add deny ingress action=allow
		incus network acl rule add deny ingress action=reject source=192.0.2.1
		incus launch tiny web -n br0 -d eth0,security.acls=deny`, "")
	h.serveWeb("web")
	const add = "incus config device add web http proxy listen=tcp:0.0.0.0:80 connect=tcp:0.0.0.0:80"
	h.sh("! "+add, `(?s)bypasses the rule of network ACL "deny".*nat=true`)
	client.sh(reach("192.0.2.101"), "refused")
	h.sh(add+" nat=true", "")
	h.await(reach("192.0.2.101"), "^web ")
	client.sh(reach("192.0.2.101"), "refused")

	h.sh("incus config device unset web eth0 security.acls; incus config device unset web http nat", "")
	h.sh("! incus config device set web eth0 security.acls=deny", "bypasses")
	h.sh("! incus network set br0 security.acls=deny", "bypasses")
	client.sh(reach("192.0.2.101"), "^web ")
}

//test:long
func TestRestoreKeepsARelayThatACopyCannotHave(t *testing.T) {
	servers.Need(t, "restic")
	h := withContainers(t)
	h.sh(`incus network acl create deny; incus network acl rule add deny ingress action=allow
		incus backup repo add offsite `+h.state+`/repository --kit `+h.state+`/kit.txt`, "")
	h.awaitFirstBackups()
	h.sh(`incus launch tiny web -n br0 -d eth0,security.acls=deny
		incus config device add web http proxy listen=tcp:0.0.0.0:80 connect=tcp:0.0.0.0:80
		incus backup create web; incus delete --force web
		incus network acl rule add deny ingress action=reject source=192.0.2.1`, "")
	h.sh("incus backup restore --yes web 2>&1", `Warning: .*bypasses the rule of network ACL "deny"`)
	h.sh("incus cluster doctor 2>&1 || true", "acl_bypassed")
	h.sh("incus snapshot create web relay; incus snapshot restore web relay; incus backup restore --yes web; incus restart --force web", "")
	h.sh("! incus copy web twin", "-d http,KEY=VALUE")
	h.sh("incus copy web twin -d http,listen=tcp:127.0.0.1:81", "")

	t.Log("a restore that would bring the relay back is refused while the container still runs")
	h.sh("incus config device set web http nat=true", "")
	process := h.initOf("web")
	h.sh("! incus snapshot restore web relay", "(?s)bypasses.*--diskonly")
	if h.initOf("web") != process {
		t.Error("the refused restore has restarted the container")
	}
	h.sh("incus snapshot restore web relay --diskonly", "")
}

func TestForwardToALeaseIsRefusedBesideARuleOnContainers(t *testing.T) {
	one, two := twoMembers(t)
	const rule = "deny ingress action=reject source=10.9.0.0/24"
	one.sh(`incus network acl create deny; incus network acl rule add deny ingress action=allow; incus network acl rule add deny egress action=allow
		incus network acl rule add `+rule+`
		incus launch tiny web -n br0 -d eth0,security.acls=deny --target server2; incus launch tiny open -n br0 --target server2`, "")
	web := one.addressOf("web")
	one.addressOf("open")
	two.sh(addPort+"192.0.2.102 tcp 81 open --create", "")
	for _, target := range []string{"web", web} {
		two.sh("! "+addPort+"192.0.2.102 tcp 80 "+target, `to instance "web".*one member's own address`)
	}
	one.sh("incus network acl rule remove "+rule+"; "+addPort+"192.0.2.102 tcp 80 web --target server2", "")
	one.sh("! incus network acl rule add "+rule, `to instance "web".*one member's own address`)
	one.sh("incus network acl rule add "+rule+" protocol=tcp destination_port=81", "")
}
