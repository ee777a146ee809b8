package spec

import (
	"crypto/sha256"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// Changed returns a predicate for the devices that differ between two versions of an instance. The device "" stands for
// the limits, runtime.ModulesPart for the kernel modules, and runtime.CredentialsPart for the credentials.
func Changed(view *state.View, before, next *state.Instance) func(device string) bool {
	from, had := view.Expand(before)
	to, has := view.Expand(next)
	return func(device string) bool {
		if device == runtime.ModulesPart {
			return from["linux.kernel_modules"] != to["linux.kernel_modules"]
		}
		if device == runtime.CredentialsPart {
			return !maps.Equal(withPrefix(from, "systemd.credential"), withPrefix(to, "systemd.credential"))
		}
		if device != "" {
			return !maps.Equal(had[device], has[device])
		}
		old, _ := limits(from)
		wanted, err := limits(to)
		return err != nil || old != wanted || !maps.Equal(rates(had), rates(has))
	}
}

// SameRootDisk reports whether two root disks differ only in options that can change while the container runs.
func SameRootDisk(a, b map[string]string) bool {
	static := func(device map[string]string) map[string]string {
		device = maps.Clone(device)
		maps.DeleteFunc(device, func(key, _ string) bool {
			return key == "size" || strings.HasPrefix(key, "user.") || slices.Contains(rateKeys, key)
		})
		return device
	}
	return maps.Equal(static(a), static(b))
}

// A Digest is a hash of everything that the spec and the NICs of a running container depend on.
type Digest [sha256.Size]byte

// DigestOf returns the digest of an instance. It inspects the sources of its hot-pluggable devices. It omits the keys that only
// the daemon reads, so that changing them does not reconfigure the container, which runs storage commands.
func DigestOf(view *state.View, i *state.Instance) Digest {
	return digestWithout(view, i, "backups", "boot", "cloud-init", "cluster", "healthcheck", "snapshots", "user")
}

// FullDigestOf is DigestOf with the keys that only the daemon reads.
func FullDigestOf(view *state.View, i *state.Instance) Digest { return digestWithout(view, i) }

func digestWithout(view *state.View, i *state.Instance, namespaces ...string) Digest {
	config, devices := view.Expand(i)
	maps.DeleteFunc(config, func(key, _ string) bool {
		namespace, _, _ := strings.Cut(key, ".")
		followsFromContainer := namespace == "volatile" && !strings.HasSuffix(key, ".hwaddr") && !strings.HasSuffix(key, ".name")
		return followsFromContainer || slices.Contains(namespaces, namespace)
	})
	for name, device := range devices {
		if device["type"] == "nic" {
			devices[name] = view.EffectiveNIC(i.Project, device)
		}
	}
	text, _ := json.Marshal([]any{ // cannot fail
		config, devices, OptionalDevices(devices), networkConfigs(view, i, devices), view.InstanceEndpoints(i.ID),
		view.FiltersAddresses(i.Project), view.IsClosed(i.Project),
	})
	return sha256.Sum256(text)
}
