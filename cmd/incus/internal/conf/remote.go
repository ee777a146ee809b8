package conf

import (
	"cmp"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"incusd/api"
)

const (
	// Local is the built-in remote for the local Unix socket.
	Local = "local"
	// localAddress is the address of Local. It selects the default socket path.
	localAddress = "unix://"

	// ProtocolIncus is the protocol of all remotes except image servers.
	ProtocolIncus = "incus"
	// ProtocolSimpleStreams and ProtocolOCI are the protocols of image servers.
	ProtocolSimpleStreams = "simplestreams"
	ProtocolOCI           = "oci"
)

// A Remote is a server or a cluster, and how to reach it.
type Remote struct {
	// Addrs are URLs, tried in order. A URL that starts with "unix:" is a socket.
	Addrs []string
	// Learned is zero unless the remote follows the members of a cluster. It is not part of config.yml.
	Learned Learned
	// LastWorking is the address that responded last, if there are several, or "" if unknown.
	LastWorking string
	// AuthType is the authentication method: "tls", or empty for the same.
	AuthType string
	// KeepAlive is for Incus only.
	KeepAlive int
	Project   string
	Protocol  string
	// CredHelper is the program that has the credentials for an OCI registry.
	CredHelper string
	// Public is true for a server that needs no authentication.
	Public bool
	// Global is true for a remote from the system-wide file.
	Global bool
	// Static is true for the remote that cannot be changed.
	Static bool
}

// Unix reports whether the remote is reached over a socket.
func (r Remote) Unix() bool { return len(r.Addrs) > 0 && strings.HasPrefix(r.Addrs[0], "unix:") }

// OrderedAddrs returns CurrentAddrs rotated so that the last working address comes first.
func (r Remote) OrderedAddrs() []string {
	addrs := r.CurrentAddrs()
	for i, addr := range addrs {
		if addr == r.LastWorking {
			return append(append([]string{}, addrs[i:]...), addrs[:i]...)
		}
	}
	return addrs
}

// entry is the YAML form of a remote. Several addresses are joined with commas, as in Incus since version 7.0. A list
// in addrs is also accepted.
type entry struct {
	Addr        string   `yaml:"addr"`
	Addrs       []string `yaml:"addrs"`
	LastWorking string   `yaml:"last_working_address"`
	AuthType    string   `yaml:"auth_type"`
	KeepAlive   int      `yaml:"keepalive"`
	Project     string   `yaml:"project"`
	Protocol    string   `yaml:"protocol"`
	CredHelper  string   `yaml:"credentials_helper"`
	Public      bool     `yaml:"public"`
}

func (e entry) remote() Remote {
	r := Remote{
		Addrs: e.Addrs, LastWorking: e.LastWorking, AuthType: e.AuthType, KeepAlive: e.KeepAlive,
		Project: e.Project, Protocol: e.Protocol, CredHelper: e.CredHelper, Public: e.Public,
	}
	if e.Addr != "" {
		r.Addrs = nil
		for addr := range strings.SplitSeq(e.Addr, ",") {
			addr = strings.TrimSpace(addr)
			if addr != "" {
				r.Addrs = append(r.Addrs, addr)
			}
		}
	}
	r.Protocol = cmp.Or(r.Protocol, ProtocolIncus)
	return r
}

// write stores the remote in its mapping. It leaves unchanged values untouched and omits empty ones, as Incus does.
func (r Remote) write(mapping *yaml.Node) {
	remove(mapping, "addrs") // all addresses are written to addr
	for _, v := range []struct{ key, value string }{
		{"last_working_address", r.LastWorking}, {"auth_type", r.AuthType}, {"keepalive", number(r.KeepAlive)},
		{"project", r.Project}, {"protocol", r.Protocol}, {"credentials_helper", r.CredHelper},
	} {
		if v.value == "" {
			remove(mapping, v.key)
			continue
		}
		value := scalar(v.value)
		if v.key == "keepalive" {
			value.Tag = "!!int"
		}
		put(mapping, v.key, value)
	}
	put(mapping, "public", &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!bool", Value: fmt.Sprint(r.Public)})
	put(mapping, "addr", scalar(strings.Join(r.Addrs, ",")))
}

// number returns n as text; "" for 0.
func number(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

// localRemote returns the remote Local. The file can only set its project.
func localRemote(project string) Remote {
	return Remote{Addrs: []string{localAddress}, Protocol: ProtocolIncus, Project: project, Static: true}
}

// imagesRemote returns the default image server of Incus.
func imagesRemote() Remote {
	return Remote{Addrs: []string{"https://images.linuxcontainers.org"}, Protocol: ProtocolSimpleStreams, Public: true}
}

// dockerRemote returns the registry that most application images are published in.
func dockerRemote() Remote {
	return Remote{Addrs: []string{"https://docker.io"}, Protocol: ProtocolOCI, Public: true}
}

// WithoutCredentials returns an HTTPS address without its user name and password, for display. The address need not be valid.
func WithoutCredentials(address string) string {
	if _, host, ok := strings.CutLast(address, "@"); ok && strings.HasPrefix(address, "https://") {
		return "https://" + host
	}
	return address
}

// CheckName validates a remote name, which is also used in certificate file names.
func CheckName(name string) error {
	switch {
	case name == "":
		return api.Errorf(api.NameInvalid, "Remote names may not be empty")
	case strings.Contains(name, ":"):
		return api.Errorf(api.NameInvalid, "Remote names may not contain colons")
	case strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == 0x7f || r == '/' || r == '=' || r == ',' }), strings.HasPrefix(name, "."), strings.HasPrefix(name, "-"):
		return api.Errorf(api.NameInvalid, "Invalid remote name %q", name).
			WithHint("use a name without white space, slashes, commas and equals signs, that begins with neither a dot nor a dash")
	}
	return nil
}
