package spec

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/application"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// Application returns the process of an application container, without its network. config is expanded.
func Application(image application.Config, config map[string]string) (*runtime.Application, error) {
	c, err := image.Override(config)
	if err != nil {
		return nil, api.Errorf(api.ConfigInvalid, "%v", err).WithHint("correct the value, or unset the key to use the image's")
	}
	mode, modeErr := application.ModeOf(c.Args, config)
	_, hostsErr := application.ParseHosts(config[application.HostsKey])
	if err := cmp.Or(modeErr, hostsErr); err != nil {
		return nil, api.Errorf(api.ConfigInvalid, "%v", err).WithHint("correct the value, or unset the key")
	}
	environment := c.Environment()
	if _, isSet := environment["TERM"]; !isSet && !mode.Docker && image.CommandIndex != nil {
		environment["TERM"] = "xterm" // release 0.4.0 would have added it when it converted the image
	}
	return &runtime.Application{
		Args: c.Args, Environment: environment, Dir: c.Cwd, UID: c.User.UID, GID: c.User.GID, Groups: c.User.Groups,
		Home: c.Home, StopSignal: c.StopSignal, Tmpfs: c.Tmpfs, Volumes: c.Volumes,
		NoTerminal: !mode.Terminal, NoInit: !mode.Init, DockerDefaults: mode.Docker,
	}, nil
}

// ApplicationKeys returns the keys that change when an instance gets a root volume with the configuration next in place of one
// with old. Either is nil for a system container. An empty value unsets a key.
//
// A key that has the old image's value follows the image, except for a variable that the user has set. Other values, also those of
// profiles, stay.
func ApplicationKeys(view *state.View, i *state.Instance, old, next *application.Config) map[string]string {
	changes := map[string]string{}
	if old == nil && next == nil && !i.IsApplication() {
		return changes
	}
	changes[api.ApplicationKey], changes[api.ApplicationVolumesKey] = "", ""
	changes[state.ExitCodeKey], changes[state.ExitTimeKey] = "", ""
	kept := i.Clone()
	variablesFollow := old != nil && hasCopiedVariables(i.Config, *old)
	for key, value := range i.Config {
		if strings.HasPrefix(key, "environment.") && !variablesFollow {
			continue
		}
		if old != nil && old.Sets(key, value) {
			changes[key] = ""
			delete(kept.Config, key)
		}
	}
	if next == nil {
		changes[application.DefaultsKey] = ""
		return changes
	}
	config, _ := view.Expand(kept)
	for key, value := range next.Keys() {
		if config[key] == "" {
			changes[key] = value
		}
	}
	becomesApplication := old == nil && !i.IsApplication()
	if becomesApplication && config[application.DefaultsKey] == "" {
		changes[application.DefaultsKey] = application.DockerDefaults
	}
	maps.Copy(changes, ApplicationMarks(next))
	return changes
}

// hasCopiedVariables reports whether Incus has created a container, and has copied the variables of its image into its keys. This
// daemon never does that. The sign is the keys for the variables that Incus gives every image, of which a user may have changed one.
func hasCopiedVariables(config map[string]string, image application.Config) bool {
	if image.CommandIndex != nil { // Incus has not converted the image
		return false
	}
	copies := 0
	for _, key := range []string{"environment.HOME", "environment.PATH", "environment.TERM"} {
		if config[key] != "" && image.Sets(key, config[key]) {
			copies++
		}
	}
	return copies >= 2
}

// ApplicationMarks returns the keys that tell clients of an application container and its volumes.
func ApplicationMarks(image *application.Config) map[string]string {
	volumes := collect.Map(image.Volumes, func(dir string) string { return path.Join("/", dir) })
	slices.Sort(volumes)
	return map[string]string{api.ApplicationKey: "true", api.ApplicationVolumesKey: strings.Join(slices.Compact(volumes), ",")}
}
