package state

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
)

// The values of Protection.Escape for raw.lxc, whose effect lasts until the container stops.
const (
	escapeRawLXC       = "raw.lxc may add interfaces or mounts that the fence does not cover"
	escapeFormerRawLXC = "it was started with raw.lxc, which the fence does not cover; restart it"
)

// keepsRawLXC reports whether a container has not been started since raw.lxc was last its escape.
func (v *View) keepsRawLXC(i *Instance, before Protection) bool {
	hadRawLXC := before.Escape == escapeRawLXC || before.Escape == escapeFormerRawLXC
	return hadRawLXC && v.Has(FeatureDefaultInterval) && i.Running && i.TestedKeys != v.startTestedHash(i)
}

// CheckProtectable rejects an instance with automatic failover that its fence would not contain, unless toleratesEscape.
func (v *View) CheckProtectable(i *Instance) error {
	config, devices := v.Expand(i)
	var before Protection
	if r, ok := v.Replication(i.ID); ok {
		before = r.Protection
	}
	if config[ReplicationFailover] != "auto" || v.toleratesEscape(i, before) {
		return nil
	}
	if escape := v.findEscape(i.Project, config, devices); escape != "" {
		return errEscape(i, escape)
	}
	return nil
}

// toleratesEscape reports whether an instance may be unprotected because of an escape. A profile asks for failover wherever that is
// possible, so only an instance's own key rules out an escape. But no change ends the protection of a running container as a side
// effect: the container would get the device while its holder could still take over.
func (v *View) toleratesEscape(i *Instance, before Protection) bool {
	endsProtection := i.Running && before.Auto && before.Escape == ""
	return v.Has(FeatureDefaultInterval) && i.Config[ReplicationFailover] == "" && !endsProtection
}

func errEscape(i *Instance, escape string) error {
	return api.Errorf(api.BadRequest, "Instance %q cannot have automatic failover: %s", i.Name, escape).
		WithHint("remove it, or set %s=manual, which keeps a replica only with a %s", ReplicationFailover, ReplicationInterval)
}

// findEscape describes the first setting by which a container could reach the outside other than through a veth pair, or
// returns "". Unknown device types count as such.
func (v *View) findEscape(project string, config map[string]string, devices map[string]map[string]string) string {
	if config["raw.lxc"] != "" {
		return escapeRawLXC
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		switch d := devices[name]; d["type"] {
		case "none":
		case "disk":
			isTmpfs := d["source"] == "tmpfs:" && v.Has(featureTmpfsFailover)
			if d["pool"] == "" && !isTmpfs {
				return fmt.Sprintf("disk %q is a path on the host, which is neither replicated nor fenced", name)
			}
		case "nic":
			kind := d["nictype"]
			if d["network"] != "" {
				kind = v.NetworkTypes(project)(d["network"])
			}
			if !slices.Contains([]string{"bridge", "bridged", "p2p", ""}, kind) { // an unknown network prevents the start
				return fmt.Sprintf("NIC %q is of type %s, which has no host-side interface to fence", name, kind)
			}
		case "proxy":
			if nat, _ := api.ParseBool(d["nat"]); !nat || proxyListenAddress(d).IsLoopback() {
				return fmt.Sprintf("proxy device %q has a relay, which the fence does not cover; only nat=true with a non-loopback listen address has none", name)
			}
		default:
			return fmt.Sprintf("%s device %q gives access to the host, which the fence does not cover", d["type"], name)
		}
	}
	return ""
}
