package hosts

import "testing"

func TestACLIsRefusedBesideARunningMacvlanNIC(t *testing.T) {
	h := withContainers(t)
	h.sh(`incus network acl create closed; incus launch tiny a; incus create tiny b -n br0
		incus config device add a eth0 nic nictype=macvlan parent=br0`, "")
	const refusal = `macvlan NIC of instance "a" in project "default" would bypass`
	h.sh("! incus network set br0 security.acls=closed", refusal)
	h.sh("! incus config device set b eth0 security.acls=closed", refusal)
	h.sh("incus config device remove a eth0; incus network set br0 security.acls=closed", "")
	h.sh("! incus config device add a eth0 nic nictype=macvlan parent=br0", "would bypass")
	h.sh("! incus exec a -- ip link show eth0", "")

	// A running NIC follows its network to another parent.
	h.sh(`incus network unset br0 security.acls; ip link add spare0 up type veth peer name spare1
		incus network create lan --type macvlan parent=br0; incus config device add a eth0 nic network=lan`, "")
	h.sh("! incus network set br0 security.acls=closed", refusal)
	h.sh("incus network set lan parent=spare0; incus network set br0 security.acls=closed", "")
	h.await("incus exec a -- ip link show eth0", "eth0@if"+h.sh("ip -o link show spare0 | cut -d: -f1", "")+":")
}
