package api

import "time"

// Keys that the server sets on an application container.
const (
	// ApplicationKey is "true" on an application container.
	ApplicationKey = "volatile.container.oci"
	// ApplicationVolumesKey lists the directories that its image declares as VOLUME, separated by commas.
	ApplicationVolumesKey = "image.oci.volumes"
)

// Keys that a client sets on an application container. Incus does not have them.
const (
	// ApplicationCommandKey replaces the CMD of the image, and keeps its ENTRYPOINT. It is quoted as in a shell.
	ApplicationCommandKey = "oci.command"
	// ApplicationEmptyVariablesKey lists variables whose value is the empty string, which would unset a key environment.*.
	ApplicationEmptyVariablesKey = "oci.empty_variables"
	// ApplicationDisposableKey lists the paths on the root disk whose changes an update may drop.
	ApplicationDisposableKey = "oci.disposable"
)

// ConsoleTypeLog is the InstanceConsolePost.Type that streams the console log until the instance stops. It takes no input, and
// does not take the console.
const ConsoleTypeLog = "log"

// InstanceSignalPost sends a signal to the program of an application container, or to the init of a system container.
type InstanceSignalPost struct {
	// Signal is a name, such as HUP or SIGHUP, or a number.
	Signal string `json:"signal" yaml:"signal"`
}

// InstanceExit says how the application of a container has exited.
type InstanceExit struct {
	// Code is 128 plus the signal's number if the application was killed.
	Code int       `json:"code" yaml:"code"`
	At   time.Time `json:"at" yaml:"at"`
}

// IsApplication reports whether the configuration is that of an application container.
func IsApplication(config map[string]string) bool {
	on, _ := ParseBool(config[ApplicationKey])
	return on
}
