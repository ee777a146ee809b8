package schema

import (
	"slices"
	"strings"

	"incusd/internal/config/keys"
)

// volatileKeys has the volatile keys of an instance without their prefix, also those that only Incus writes, since a
// configuration may come from there.
var volatileKeys = slices.Concat(
	keys.Of(keys.String, "apply_template", "base_image", "cluster.group", "cpu.nodes", "evacuate.origin", "idmap.base",
		"idmap.current", "idmap.next", "last_state.agent", "last_state.idmap", "last_state.power", "selinux.context", "vm.*"),
	keys.Of(keys.Bool, "apply_nvram", "container.oci", "last_state.agent.once", "last_state.crashed", "last_state.ready"),
	keys.Of(keys.String, "last_state.exit_time", "last_state.update_failure"),
	keys.Of(keys.Integer, "last_state.exit_code", "rebalance.last_move", "vsock_id"),
	keys.Of(uuid, "cloud-init.instance-id", "uuid", "uuid.generation"),
	keys.Of(uuid, "cloud_init.instance-id"), // the spelling of Incus's manual
)

// volatileDeviceKeys has the same for volatile.DEVICE.KEY.
var volatileDeviceKeys = slices.Concat(
	keys.Of(keys.String, "apply_quota", "ceph_rbd", "host_name", "io.bus", "last_state.*", "mig.uuid", "vgpu.uuid"),
	keys.Of(mac, "hwaddr"),
	keys.Of(interfaceName, "name"),
)

var uuid = keys.Matching("", `^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`, "Invalid UUID %q")

// findVolatile returns the row of volatile.NAME. The name of a device may contain dots.
func findVolatile(name string) (keys.Key, bool) {
	k, ok := volatileKeys.Find(name)
	for !ok && name != "" {
		_, name, _ = strings.Cut(name, ".")
		k, ok = volatileDeviceKeys.Find(name)
	}
	return k, ok
}
