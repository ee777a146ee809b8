package schema

import (
	"strings"

	"incusd/internal/config/support"
)

// Options that several types of devices have in common.
var (
	owner = working(rules{"uid": count, "gid": count, "mode": fileMode})
	ids   = working(rules{"vendorid": deviceID, "productid": deviceID})

	anyNIC = with(
		working(rules{"attached": boolean, "hwaddr": mac, "mtu": between(1280, 65535), "name": interfaceName}),
		limited(support.NoVMs, rules{"boot.priority": either(number, oneOf("skip")), "io.bus": oneOf("virtio", "usb")}),
		ignored("only a veth pair, as on a bridge, can be disconnected", rules{"connected": boolean}),
	)
	veth = with(
		working(rules{
			"connected": boolean, "host_name": interfaceName, "queue.tx.length": count, "limits.egress": bits, "limits.ingress": bits, "limits.max": bits,
			"ipv4.routes": listOf(subnet(true)), "ipv6.routes": listOf(subnet(false)),
		}),
		blocking("only plain rate limits are supported", rules{
			"queue.discipline": anything, "queue.discipline.attach": oneOf("queue", "root"), "limits.priority": count,
			"limits.egress.bucket": bits, "limits.egress.burst": bits, "limits.ingress.bucket": bits, "limits.ingress.burst": bits,
			"limits.max.bucket": bits, "limits.max.burst": bits,
		}),
	)
	onNetwork = with(
		working(rules{
			"ipv4.address": either(oneOf("none"), address(true)), "ipv6.address": either(oneOf("none"), address(false)),
			"security.ipv4_filtering": boolean, "security.ipv6_filtering": boolean, "security.mac_filtering": boolean, "security.port_isolation": boolean,
		}),
		blocking("gateways and external routes per NIC are not supported", rules{
			"ipv4.gateway": either(oneOf("none"), address(true)), "ipv6.gateway": either(oneOf("none"), address(false)),
			"ipv4.routes.external": listOf(subnet(true)), "ipv6.routes.external": listOf(subnet(false)),
		}),
		blocking("network ACLs are not supported", rules{
			"security.acls":                       listOf(name),
			"security.acls.default.egress.action": oneOf("allow", "reject", "drop"), "security.acls.default.egress.logged": boolean,
			"security.acls.default.ingress.action": oneOf("allow", "reject", "drop"), "security.acls.default.ingress.logged": boolean,
		}),
		tagged,
	)
	vlan   = blocking("VLANs per NIC are not supported", rules{"vlan": either(oneOf("none"), between(0, 4094)), "gvrp": boolean})
	tagged = blocking("VLANs per NIC are not supported", rules{"vlan.tagged": listOf(idRange)})
	routed = working(rules{
		"ipv4.address": listOf(address(true)), "ipv6.address": listOf(address(false)),
		"ipv4.gateway": either(oneOf("auto", "none"), address(true)), "ipv6.gateway": either(oneOf("auto", "none"), address(false)),
		"ipv4.host_address": address(true), "ipv6.host_address": address(false), "ipv4.host_table": count, "ipv6.host_table": count,
		"ipv4.host_tables": listOf(count), "ipv6.host_tables": listOf(count), "ipv4.neighbor_probe": boolean, "ipv6.neighbor_probe": boolean,
		"vrf": interfaceName,
	})
)

// nicTypes has the options of network devices, by nictype.
var nicTypes = map[string]options{
	"bridged": with(anyNIC, veth, onNetwork, vlan),
	"ipvlan":  with(anyNIC, vlan, routed, working(rules{"mode": oneOf("l2", "l3s")})),
	"macvlan": with(anyNIC, vlan, working(rules{"mode": oneOf("bridge", "vepa", "passthru", "private")})),
	"ovn": with(anyNIC, veth, onNetwork, vlan, working(rules{"acceleration": oneOf("none", "sriov", "vdpa"), "nested": anything,
		"security.promiscuous": boolean, "ipv4.address.external": address(true), "ipv6.address.external": address(false)})),
	"p2p":      with(anyNIC, veth, ignored("a p2p NIC has no parent", rules{"parent": interfaceName})),
	"physical": with(anyNIC, vlan, tagged),
	"routed":   with(anyNIC, veth, vlan, routed),
	"sriov": with(anyNIC, vlan, ids, working(rules{"driver": anything, "failover": anything, "migration": oneOf("none", "failover", "native"),
		"pci": anything, "security.mac_filtering": boolean, "security.trusted": boolean})),
}

// missingNICTypes are validated, but cannot be attached, whatever their options are.
var missingNICTypes = []string{"ipvlan", "ovn", "routed", "sriov"}

// allNICOptions has the options of all NICs that can be attached.
var allNICOptions = with(managed("macvlan"), managed("bridge"), deviceTypes["nic"])

// nicTypeOf has the nictype of devices on a managed network, by the type of the network.
var nicTypeOf = map[string]string{"bridge": "bridged", "macvlan": "macvlan", "ovn": "ovn", "physical": "physical", "sriov": "sriov"}

var (
	attachable  = working(rules{"type": anything})
	missingType = blocking("devices of this type are not supported", rules{"type": anything})
)

// fixedOnRoot declares disk options that the root disk may have only with their default value.
func fixedOnRoot(isNotDefault func(value string) bool, keys rules) options {
	return blockingWhen("the root disk supports only the default value", func(s support.Setting) bool {
		return s.Config["path"] == "/" && isNotDefault(s.Value)
	}, keys)
}

var diskOptions = with(
	attachable,
	working(rules{"path": anything, "pool": anything}),
	limited(support.NoQuotas, rules{"size": size}),
	limited(support.Gap{
		Reason: "ZFS does most I/O in its own threads, which the limit does not cover", When: func(s support.Setting) bool { return s.Driver == "zfs" },
	}, rules{"limits.max": throughput, "limits.read": throughput, "limits.write": throughput}),
	limited(support.NoVMs, rules{
		"boot.priority": either(number, oneOf("skip")), "io.bus": anything, "io.cache": oneOf("none", "writeback", "unsafe", "metadata"),
		"size.state": size, "wwn": anything,
	}),
	fixedOnRoot(func(value string) bool { return !isOn(value) }, rules{"attached": boolean, "required": boolean}),
	fixedOnRoot(isOn, rules{"optional": boolean, "readonly": boolean, "recursive": boolean, "shift": boolean}),
	fixedOnRoot(func(string) bool { return true }, rules{"raw.mount.options": anything}),
	blockingWhen("only private and slave propagation are supported, and none for the root disk", func(s support.Setting) bool {
		return s.Config["path"] == "/" || !support.ValueIn("private", "rprivate", "slave", "rslave")(s)
	}, rules{"propagation": oneOf("private", "shared", "slave", "unbindable", "rshared", "rslave", "runbindable", "rprivate")}),
	blockingWhen("the only supported sources are host paths, volumes and tmpfs:", func(s support.Setting) bool {
		return s.Config["pool"] == "" && !strings.HasPrefix(s.Value, "/") && s.Value != "tmpfs:"
	}, rules{"source": anything}),
	blockingWhen("only tmpfs disks support it", func(s support.Setting) bool { return s.Config["source"] != "tmpfs:" }, rules{
		"initial.uid": anything, "initial.gid": anything, "initial.mode": anything,
	}),
	blocking("the feature is not implemented", rules{
		"ceph.cluster_name": anything, "ceph.user_name": anything, "dependent": boolean, "initial.": anything,
		"limits.max.burst": throughput, "limits.max.burst.length": anything, "limits.read.burst": throughput, "limits.read.burst.length": anything,
		"limits.write.burst": throughput, "limits.write.burst.length": anything,
	}),
)

// deviceTypes has the options of devices, by type. A NIC also has those of nicTypes.
var deviceTypes = map[string]options{
	"none": attachable,
	"nic": with(attachable, working(rules{"parent": interfaceName}),
		blockingWhen("these types are not supported: "+strings.Join(missingNICTypes, ", "), support.ValueIn(missingNICTypes...), rules{"nictype": anything})),
	"disk":         diskOptions,
	"unix-char":    with(attachable, owner, working(rules{"major": count, "minor": count, "path": absolutePath, "required": boolean, "source": absolutePath})),
	"unix-block":   with(attachable, owner, working(rules{"major": count, "minor": count, "path": absolutePath, "required": boolean, "source": absolutePath, "limits.read": throughput, "limits.write": throughput})),
	"unix-hotplug": with(missingType, owner, ids, working(rules{"pci": anything, "required": boolean})),
	"usb":          with(missingType, owner, ids, working(rules{"attached": boolean, "busnum": count, "devnum": count, "required": boolean, "serial": anything})),
	"gpu": with(missingType, owner, ids, working(rules{
		"gputype": oneOf("physical", "mdev", "mig", "sriov", "native-context"), "blob.size": size, "id": anything, "mdev": anything, "mig.ci": count, "mig.gi": count,
		"mig.uuid": anything, "nvidia.clique": between(0, 15), "pci": anything,
	})),
	"infiniband": with(missingType, working(rules{"hwaddr": anything, "mtu": count, "name": interfaceName, "nictype": oneOf("physical", "sriov"), "node_guid": anything, "parent": interfaceName, "port_guid": anything})),
	"proxy": with(attachable, owner, working(rules{
		"bind": bindingSide, "connect": proxyAddress, "listen": proxyAddress, "nat": boolean, "proxy_protocol": boolean,
		"security.gid": count, "security.uid": count,
	})),
	"tpm": with(missingType, working(rules{"path": absolutePath, "pathrm": absolutePath})),
	"pci": with(missingType, working(rules{"address": pciAddress, "firmware": boolean})),
}
