package application

import (
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
)

// The keys of an instance that select its Mode.
const (
	DefaultsKey = "oci.defaults"
	TerminalKey = "oci.terminal"
	InitKey     = "oci.init"
)

// The values of DefaultsKey. A container of release 0.4.0 lacks the key, which means LegacyDefaults.
const (
	DockerDefaults = "docker"
	LegacyDefaults = "legacy"
)

// HostsKey has additional entries for /etc/hosts.
const HostsKey = "oci.hosts"

// A Mode says what surrounds the program of a container.
type Mode struct {
	// Docker says that the container has DockerDefaults.
	Docker bool
	// Terminal says that the standard streams are the console, and Init that the minimal init is PID 1.
	Terminal, Init bool
}

// ModeOf returns the Mode of a container that runs args. config is expanded.
func ModeOf(args []string, config map[string]string) (m Mode, err error) {
	defaults := config[DefaultsKey]
	if !slices.Contains([]string{"", DockerDefaults, LegacyDefaults}, defaults) {
		return m, invalidKey(DefaultsKey, "%q is neither %s nor %s", defaults, DockerDefaults, LegacyDefaults)
	}
	m.Docker = defaults == DockerDefaults
	byDefault := !m.Docker || IsShell(args)
	if m.Terminal, err = boolKey(config, TerminalKey, byDefault); err != nil {
		return m, err
	}
	m.Init, err = boolKey(config, InitKey, byDefault)
	return m, err
}

func boolKey(config map[string]string, key string, byDefault bool) (bool, error) {
	if config[key] == "" {
		return byDefault, nil
	}
	on, ok := api.ParseBool(config[key])
	if !ok {
		return false, invalidKey(key, "%q is neither true nor false", config[key])
	}
	return on, nil
}

func invalidKey(key, format string, args ...any) error {
	return fmt.Errorf("Invalid value for configuration key %q: %s", key, fmt.Sprintf(format, args...)) //nolint // text of the protocol
}

var shells = []string{"ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "sh", "tcsh", "zsh"}

// IsShell reports whether a command is only a shell, with options but without a script.
func IsShell(args []string) bool {
	if len(args) > 0 && slices.Contains([]string{"busybox", "env"}, path.Base(args[0])) {
		args = args[1:]
	}
	if len(args) == 0 || !slices.Contains(shells, strings.TrimPrefix(path.Base(args[0]), "-")) {
		return false
	}
	return !slices.ContainsFunc(args[1:], func(arg string) bool { return !strings.HasPrefix(arg, "-") })
}

// A Host is an entry of /etc/hosts.
type Host struct {
	Name    string
	Address netip.Addr
}

var hostEntry = regexp.MustCompile(`^([\w.-]{1,253})[=:]([[:xdigit:].:]+)$`)

// ParseHosts parses the value of HostsKey: a List of NAME=ADDRESS or, as in Compose files, NAME:ADDRESS.
func ParseHosts(value string) (hosts []Host, err error) {
	for _, entry := range List(value) {
		parts := hostEntry.FindStringSubmatch(entry)
		if parts == nil {
			return nil, invalidKey(HostsKey, "%q is not NAME=ADDRESS", entry)
		}
		address, err := netip.ParseAddr(parts[2])
		if err != nil {
			return nil, invalidKey(HostsKey, "%q is not an IP address", parts[2])
		}
		hosts = append(hosts, Host{parts[1], address})
	}
	return hosts, nil
}
