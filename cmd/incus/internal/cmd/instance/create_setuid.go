package instance

import (
	"fmt"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// setuidOption is the option of a disk with which --volume keeps setuid-root files out of a host directory.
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
			if wanted["readonly"] == "" {
				a.Warnf("the container can create setuid-root files in %s, because the server does not support %s=false yet",
					disk["source"], setuidOption)
			}
			delete(disk, setuidOption)
			changed = true
		}
	}
	return changed
}
