package hosts

import (
	"fmt"
	"testing"
)

// reach returns the command that prints the response of a web server, or why there is none.
func reach(address string) string { return fetch(address) + " 2>&1 || true" }

//test:long
func TestRuleOnTheClientHoldsWhereverTheContainersRun(t *testing.T) {
	one, two := twoMembers(t)
	client := one.outside()
	for n, h := range []*host{one, two} {
		h.sh(fmt.Sprintf("ip address add 2001:db8::10%d/64 dev eth0 nodad", n+1), "")
	}
	one.sh(`incus network set br0 bridge.mode=overlay; incus network create br1 ipv4.address=10.8.0.1/24 ipv4.nat=true ipv6.address=none
		incus network address-set create clients 192.0.2.1 2001:db8::1 192.0.2.50
		incus network acl create deny; incus network acl create permit
		incus network acl rule add deny ingress action=allow
		incus network acl rule add deny ingress action=reject 'source=$clients' state=logged
		incus network acl rule add permit ingress action=allow 'source=$clients' protocol=tcp destination_port=80
		incus launch tiny web -n br0 --target server2; incus launch tiny other -n br0 --target server1
		incus launch tiny plain -n br1 --target server2
		for a in 192.0.2.50 2001:db8::50 192.0.2.102; do
			incus network forward port add br0 $a tcp 80 web --create; incus network forward port add br0 $a tcp 81 other 80
		done`, "")
	web, other := two.serveWeb("web"), one.serveWeb("other")
	two.await("incus list plain -f csv -c 4", "^10.8")
	plain := fmt.Sprintf("nsenter -n -t %d ", two.initOf("plain"))
	require := func(listed, unlisted string) {
		t.Helper()
		for _, address := range []string{"192.0.2.50:81", "[2001:db8::50]:81", "192.0.2.102:81"} {
			client.await(reach(address), listed)
		}
		two.await(reach("192.0.2.50:81"), listed)
		two.await(web.enter+reach("192.0.2.50:81"), unlisted)
	}
	require("^other ", "^other ")
	one.sh("incus config device set other eth0 security.acls=deny", "")
	require("refused", "^other ")
	one.sh("incus network acl show-log deny", `"src":"192.0.2.1".*"action":"reject","direction":"ingress","instance":"other"`)
	one.sh("incus config device set other eth0 security.acls=permit", "")
	require("^other ", "refused")

	t.Log("a rule on containers behind NAT holds, and is refused while a member's own address leads to its port")
	const addSubnet = "incus network address-set add clients 10.8.0.0/24"
	one.sh("! "+addSubnet, "forward 192.0.2.102 .* own address")
	two.sh("incus network forward delete br0 192.0.2.102; "+addSubnet+"; incus config device set other eth0 security.acls=deny", "")
	two.await(plain+reach(other.address), "refused")
	one.sh("incus config device set other eth0 security.acls=permit", "")
	two.await(plain+reach(other.address), "^other ")
	one.sh("incus network address-set remove clients 10.8.0.0/24", "")

	t.Log("the doctor names a rule that allows the members in place of the clients")
	const memberRules = "incus cluster doctor 2>&1 | grep acl_names_members || true"
	one.sh(memberRules, "^$")
	one.sh("incus network acl create members; incus config device set web eth0 security.acls=members", "")
	for _, source := range []string{"10.9.0.0/24", "10.9.0.2-10.9.0.254"} {
		one.sh("incus network acl rule add members ingress action=allow source="+source, "")
		one.sh(memberRules, "network ACL members for the source "+source+" allows the members' addresses on br0")
	}
	one.sh("incus network acl rule remove members ingress source=10.9.0.2-10.9.0.254", "")
	one.sh("incus network acl rule add members ingress action=allow source=192.0.2.1", "")
	one.sh(memberRules, "^$")

	t.Log("a connection survives the check of a new daemon, on both members")
	one.sh(`incus network forward port add br0 192.0.2.52 tcp 80 other --create --target server2; incus network acl create shopnet`, "")
	client.sh("ip route add 192.0.2.52 via 192.0.2.102", "")
	for _, h := range []*host{one, two} {
		h.requireConnectionsSurviveARestart(map[string]*site{"192.0.2.52": {ns: client.ns}})
		h.sh("incus network acl rule remove shopnet egress action=drop", "")
	}

	t.Log("a member without the rules cannot vouch, whatever the client sends")
	two.stop()
	two.sh(`for t in $(nft list tables inet | grep -o 'incus_acl.*'); do nft delete table inet $t; done`, "")
	client.sh("echo 255 > /proc/sys/net/ipv4/ip_default_ttl; "+reach("192.0.2.50:81"), "refused")
}
