package application

import (
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// The keys of an instance that override its Config.
const (
	EntrypointKey = "oci.entrypoint"
	CwdKey        = "oci.cwd"
	UIDKey        = "oci.uid"
	GIDKey        = "oci.gid"
)

// The keys of an instance that override the resolver settings of its networks.
const (
	NameserversKey = "oci.dns.nameservers"
	SearchKey      = "oci.dns.search"
	DomainKey      = "oci.dns.domain"
)

// Keys returns the keys that an instance gets from its image.
func (c Config) Keys() map[string]string {
	return map[string]string{
		EntrypointKey: textfmt.ShellWords(c.Args...), CwdKey: path.Join("/", c.Cwd),
		UIDKey: fmt.Sprint(c.User.UID), GIDKey: fmt.Sprint(c.User.GID),
	}
}

// Sets reports whether a key of an instance has the value that the image gives it. Incus also copies the environment, and
// quotes the entry point differently.
func (c Config) Sets(key, value string) bool {
	if name, ok := strings.CutPrefix(key, "environment."); ok {
		return c.Environment()[name] == value
	}
	if key == EntrypointKey {
		args, err := SplitWords(value)
		return err == nil && slices.Equal(args, c.Args)
	}
	return c.Keys()[key] == value
}

// Override returns the configuration with the keys of an instance applied. It fails if any oci.* key is invalid.
func (c Config) Override(config map[string]string) (Config, error) {
	uid := c.User.UID
	for _, key := range []string{
		EntrypointKey, CwdKey, UIDKey, GIDKey, NameserversKey, SearchKey, DomainKey,
		api.ApplicationCommandKey, api.ApplicationEmptyVariablesKey, api.ApplicationDisposableKey,
	} {
		if config[key] == "" {
			continue
		}
		if err := c.set(key, config[key]); err != nil {
			return c, fmt.Errorf("Invalid value for configuration key %q: %w", key, err) //nolint // text of the protocol
		}
	}
	if c.User.UID != uid {
		c.User.Groups, c.Home = nil, "" // they are another user's
	}
	return c, nil
}

func (c *Config) set(key, value string) (err error) {
	switch key {
	case EntrypointKey:
		err = c.setEntrypoint(value)
	case api.ApplicationCommandKey:
		err = c.setCommand(value)
	case api.ApplicationEmptyVariablesKey:
		for _, name := range List(value) {
			if strings.ContainsAny(name, "=\x00") {
				return errors.New("expected only the names of variables")
			}
			c.Env = append(slices.Clip(c.Env), name+"=")
		}
	case api.ApplicationDisposableKey:
		for _, name := range api.ParseList(value) {
			if !path.IsAbs(name) {
				return fmt.Errorf("%q is not an absolute path", name)
			}
		}
	case CwdKey:
		c.Cwd = value
		if !path.IsAbs(value) {
			err = fmt.Errorf("%q is not an absolute path", value)
		}
	case UIDKey:
		c.User.UID, err = parseID(value)
	case GIDKey:
		c.User.GID, err = parseID(value)
	case NameserversKey:
		for _, server := range List(value) {
			if _, err := netip.ParseAddr(server); err != nil {
				return fmt.Errorf("%q is not an IP address", server)
			}
		}
	case DomainKey:
		if !slices.Equal(List(value), []string{value}) {
			err = fmt.Errorf("%q is not a domain name", value)
		}
	}
	return err
}

// setEntrypoint replaces all arguments. The value that an instance has copied from its image keeps the image's command apart.
func (c *Config) setEntrypoint(value string) error {
	args, err := SplitWords(value)
	if !slices.Equal(args, c.Args) {
		c.Args, c.CommandIndex = args, new(len(args))
	}
	return err
}

// setCommand replaces the arguments that follow the entry point.
func (c *Config) setCommand(value string) error {
	if c.CommandIndex == nil {
		return errors.New("the image does not record where its ENTRYPOINT ends; put the whole command into " + EntrypointKey)
	}
	command, err := SplitWords(value)
	c.Args = slices.Concat(c.Args[:*c.CommandIndex], command)
	return err
}

func parseID(text string) (uint32, error) {
	id, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%q is not a numeric ID", text)
	}
	return uint32(id), nil
}

// List splits the value of NameserversKey or SearchKey.
func List(value string) []string { return strings.Fields(strings.ReplaceAll(value, ",", " ")) }
