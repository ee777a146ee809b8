package schema

import (
	"fmt"
	"regexp"
	"strings"
)

// volatileKeys has the volatile keys of an instance without their prefix, also those that only Incus writes, since a
// configuration may come from there.
var volatileKeys = map[string]rule{
	"apply_nvram": boolean, "apply_template": anything, "base_image": anything, "cloud-init.instance-id": uuid, "cluster.group": anything,
	"container.oci": boolean, "cpu.nodes": anything, "evacuate.origin": anything, "idmap.base": anything, "idmap.current": anything,
	"idmap.next": anything, "last_state.idmap": anything, "last_state.power": anything, "last_state.ready": boolean,
	"rebalance.last_move": number, "selinux.context": anything, "uuid": uuid, "uuid.generation": uuid, "vm.": anything, "vsock_id": number,
	"last_state.agent": anything, "last_state.agent.once": boolean,
	"cloud_init.instance-id": uuid, // the spelling of Incus's manual
}

// volatileDeviceKeys has the same for volatile.DEVICE.KEY.
var volatileDeviceKeys = map[string]rule{
	"apply_quota": anything, "ceph_rbd": anything, "host_name": anything, "hwaddr": mac, "io.bus": anything, "last_state.": anything,
	"mig.uuid": anything, "name": interfaceName, "vgpu.uuid": anything,
}

// findVolatile returns the rule of volatile.NAME. The name of a device may contain dots.
func findVolatile(name string) (rule, bool) {
	check, ok := find(volatileKeys, name)
	for !ok && name != "" {
		_, name, _ = strings.Cut(name, ".")
		check, ok = find(volatileDeviceKeys, name)
	}
	return check, ok
}

var uuidPattern = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

func uuid(value string) error {
	if !uuidPattern.MatchString(value) {
		return fmt.Errorf("Invalid UUID %q", value)
	}
	return nil
}
