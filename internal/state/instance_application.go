package state

import (
	"strconv"
	"strings"
	"time"

	"incusd/api"
)

// Keys in which the owner of an application container reports its last exit. The time is in the format of RFC 3339.
const (
	ExitCodeKey = "volatile.last_state.exit_code"
	ExitTimeKey = "volatile.last_state.exit_time"
	// CrashedKey is "true" from an exit with an error that no request has caused and no restart follows, until the next start.
	CrashedKey = "volatile.last_state.crashed"
)

// IsApplication reports whether the instance is an application container.
func (i *Instance) IsApplication() bool { return api.IsApplication(i.Config) }

// programKeys returns the keys that say how the program in a root volume is run. Those that config lacks are empty.
func programKeys(config map[string]string) map[string]string {
	keys := map[string]string{}
	for _, key := range []string{api.ApplicationKey, "oci.entrypoint", "oci.cwd", "oci.uid", "oci.gid"} {
		keys[key] = config[key]
	}
	return keys
}

// ProgramChanges returns the keys that change when an instance with the configuration now gets the root volume that it had with the
// configuration then; an empty value unsets a key. There are none unless that volume comes from another image, whose program the
// present keys may not fit.
func ProgramChanges(now, then map[string]string) map[string]string {
	const image = "volatile.base_image"
	if now[image] == then[image] || !api.IsApplication(now) && !api.IsApplication(then) {
		return nil
	}
	return programKeys(then)
}

// LastExit returns nil if no exit is recorded.
func (i *Instance) LastExit() *api.InstanceExit {
	code, errCode := strconv.Atoi(i.Config[ExitCodeKey])
	at, errTime := time.Parse(time.RFC3339, i.Config[ExitTimeKey])
	if errCode != nil || errTime != nil {
		return nil
	}
	return &api.InstanceExit{Code: code, At: at}
}

// powerEventContext returns the context of an event of "instance.power".
func (tx *readTx) powerEventContext(i *Instance, event string) map[string]any {
	exit := i.LastExit()
	if exit == nil || !tx.has(featureApplications) || event != "shutdown" && event != "stopped" && event != "restarted" {
		return nil
	}
	return map[string]any{"exit_code": exit.Code, "exited_at": i.Config[ExitTimeKey]}
}

// WithoutPrefixLength returns the address in a NIC's option, which is in CIDR form if an application container configures it.
func WithoutPrefixLength(address string) string {
	address, _, _ = strings.Cut(address, "/")
	return address
}
