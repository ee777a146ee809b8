package hosts

import (
	"strings"
	"testing"
)

const (
	addPort = "incus network forward port add br0 "
	// deadForwards prints the doctor's findings about forwards.
	deadForwards = "incus cluster doctor 2>&1 | grep -A1 forward_dead || true"
)

func TestForwardToANameOnABridgeAndAnOverlay(t *testing.T) {
	one, two := twoMembers(t)
	client := one.outside()
	one.incus("network", "set", "br0", highLeases)
	one.sh(`incus launch tiny web -n br0 --target server2; incus create tiny off -n br0 --target server2; incus create tiny bare`, "")
	web := one.addressOf("web")
	two.serveWeb("web")

	t.Log("on an ordinary bridge")
	one.sh("! "+addPort+"192.0.2.102 tcp 80 web", "add --create")
	one.sh("! "+addPort+"192.0.2.102 tcp 80 web --create", "is on server2(?s).*--target server2")
	one.sh(addPort+"192.0.2.102 tcp 80 web --create --target server2", "created$")
	client.sh(fetch("192.0.2.102"), "^web ")
	for target, problem := range map[string]string{
		"wbe": "neither an IP address nor an instance", "10.9.0": "name of an instance, or an IP address", "bare": "has no NIC", "off": "incus wait off ipv4",
	} {
		two.sh("! "+addPort+"192.0.2.102 tcp 81 "+target, problem)
	}
	two.sh("incus config device set off eth0 ipv4.address=10.9.0.9; "+addPort+"192.0.2.102 tcp 81 off; "+addPort+"192.0.2.102 tcp 82 10.9.0.1", "^$")
	two.sh("incus network forward create br0 2001:db8::2 target_address=off; incus network forward get br0 2001:db8::2 target_address", "\nfd42::1266:")
	one.sh(deadForwards, "^$")
	two.sh("incus network forward delete br0 2001:db8::2; incus move off --target server1", "")
	one.sh(deadForwards, "192.0.2.102 of network br0 on server2 leads to 10.9.0.9,.*\n.*edit br0 192.0.2.102 --target server2`.?$")
	two.incus("network", "forward", "delete", "br0", "192.0.2.102")

	t.Log("on an overlay")
	one.sh("incus network set br0 bridge.mode=overlay; "+addPort+"192.0.2.50 tcp 80 web --create; "+addPort+"192.0.2.50 tcp 81 off", "")
	client.await(fetch("192.0.2.50"), "^web ")
	one.sh("incus rename off idle; incus exec web -- ip address add 10.9.0.8/24 dev eth0; "+addPort+"192.0.2.50 tcp 82 10.9.0.8", "")
	one.sh(deadForwards, "^$")
	one.sh("incus network forward port remove br0 192.0.2.50 tcp 82; incus export web $HOME/web.tar --compression none; incus delete -f web", "")
	one.sh(deadForwards, "WARNING.*192.0.2.50 of network br0 leads to "+web+",")
	one.sh("incus import $HOME/web.tar; incus start web", "")
	one.serveWeb("web")
	client.await(fetch("192.0.2.50"), "^web ")
	one.sh(deadForwards, "^$")

	t.Log("in another project, with two NICs")
	one.sh(`incus network set br0 dns.mode=none; incus project create shop -c features.images=false -c features.profiles=false
		incus create tiny cart --project shop; incus config device add cart b nic network=br0 ipv4.address=10.9.0.7 --project shop
		incus config device add cart a nic network=br0 ipv4.address=10.9.0.6 --project shop`, "")
	one.sh("! "+addPort+"192.0.2.50 tcp 83 cart", "add --project")
	one.sh(addPort+"192.0.2.50 tcp 83 cart --project shop; incus network forward show br0 192.0.2.50", "target_address: 10.9.0.6\n")
	one.incus("delete", "cart", "--project", "shop")
}

func TestForwardReachesARecreatedTargetAtOnce(t *testing.T) {
	one, two := twoMembers(t)
	client := one.outside()
	const launch = "incus launch tiny web -n br0 --target server2 -d eth0,ipv4.address=10.9.0.9"
	one.sh("incus network set br0 bridge.mode=overlay; "+launch+"; "+addPort+"192.0.2.101 tcp 80 web --create", "")
	two.serveWeb("web")
	client.await(fetch("192.0.2.101"), "^web ")
	two.await(fetch("10.9.0.9"), "^web ")

	mac := strings.TrimSpace(one.incus("config", "get", "web", "volatile.eth0.hwaddr"))
	one.sh("incus delete --force web; "+launch, "")
	for _, h := range []*host{one, two} {
		h.await("ip -4 neighbor show | grep "+mac+" || true", "^$")
	}
	two.serveWeb("web")
	client.await(fetch("192.0.2.101"), "^web ")
}
