package hosts

import "testing"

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
