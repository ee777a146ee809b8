package instance

import (
	"fmt"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// setuidOption is the option of a disk with which --volume keeps setuid files out of a host directory.
const setuidOption = "security.setuid"

// omitSetuidOption removes setuidOption from the disks of --volume, if the server has refused it as unknown. It reports whether the
// request has changed. That happens with an older server, and until the upgrade of a cluster is complete.
func omitSetuidOption(a *cli.App, devices map[string]api.ConfigMap, volumes []string, refusal error) (changed bool) {
	if refusal == nil || !strings.Contains(refusal.Error(), fmt.Sprintf("option %q", setuidOption)) {
		return false
	}
	for _, text := range volumes {
		wanted, _ := parseVolume(text) // applyDeviceFlags has accepted it
		for _, disk := range devices {
			if disk["path"] != wanted["path"] || disk[setuidOption] == "" {
				continue
			}
			if deniesSetuid(disk) {
				a.Warnf("the container can create setuid-root files in %s, because the server does not support %s=false yet",
					disk["source"], setuidOption)
			}
			delete(disk, setuidOption)
			changed = true
		}
	}
	return changed
}

// deniesSetuid reports whether a disk keeps its container from setting the setuid bit.
func deniesSetuid(disk api.ConfigMap) bool {
	isReadOnly, _ := api.ParseBool(disk["readonly"])
	return disk[setuidOption] == "false" && !isReadOnly
}

// warnOfDeniedSetuid explains why the package manager of a new system container may fail.
func warnOfDeniedSetuid(a *cli.App, arg string, i *api.Instance) {
	if api.IsApplication(i.Config) {
		return
	}
	remote := arg[:strings.IndexByte(arg, ':')+1]
	for name, disk := range i.Devices {
		if deniesSetuid(disk) {
			a.Noticef("Warning: to protect %s, %s cannot install or upgrade packages with setuid or setgid files, such as sudo.\n"+
				"Hint: to allow that from its next start on: incus config device unset %s%s %s %s",
				disk["source"], i.Name, remote, i.Name, name, setuidOption)
		}
	}
}
