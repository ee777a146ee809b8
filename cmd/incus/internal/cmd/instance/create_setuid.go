package instance

import (
	"context"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// setuidOption is the option of a disk with which --volume keeps setuid files out of a host directory.
const setuidOption = "security.setuid"

// omitSetuidOption removes setuidOption from the disks of --volume if the server would refuse it: Incus, and a cluster before the
// store format 6.
func omitSetuidOption(ctx context.Context, a *cli.App, c *client.Client, devices map[string]api.ConfigMap, volumes []string) error {
	if !slices.ContainsFunc(volumes, path.IsAbs) { // only a host directory gets the option
		return nil
	}
	server, _, err := c.Server(ctx)
	if err != nil || slices.Contains(server.APIExtensions, api.ExtensionDiskSetuid) {
		return err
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
		}
	}
	return nil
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
