package conf

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"incusd/api"
)

const (
	// Local is the remote that always exists: the daemon behind the unix socket of this machine.
	Local = "local"
	// localAddress is the address of the remote Local. It means that the socket is searched in the usual places.
	localAddress = "unix://"

	// ProtocolIncus is the protocol of all remotes except image servers.
	ProtocolIncus = "incus"
	// ProtocolSimpleStreams and ProtocolOCI are the protocols of image servers. Only Incus uses OCI.
	ProtocolSimpleStreams = "simplestreams"
	ProtocolOCI           = "oci"
)

// A Remote is a server or a cluster, and how to reach it.
type Remote struct {
	// Addrs are URLs, which are tried one after the other. A URL that begins with unix: is a socket.
	Addrs []string
	// LastWorking is the address that answered last, if there are several; "" if that is not known.
	LastWorking string
	// AuthType says how the server identifies the client. It is "tls" or empty, which means the same.
	AuthType string
	// KeepAlive and CredHelper are for Incus only.
	KeepAlive  int
	Project    string
	Protocol   string
	CredHelper string
	// Public is true for a server that serves anybody, without certificates.
	Public bool
	// Global is true for a remote from the administrator's file.
	Global bool
	// Static is true for the remote that cannot be changed.
	Static bool
}

// Unix reports whether the remote is reached over a socket.
func (r Remote) Unix() bool { return len(r.Addrs) > 0 && strings.HasPrefix(r.Addrs[0], "unix:") }

// OrderedAddrs returns the addresses in the order in which they should be tried. The first is the one that answered last;
// the others follow in a circle.
func (r Remote) OrderedAddrs() []string {
	for i, addr := range r.Addrs {
		if addr == r.LastWorking {
			return append(append([]string{}, r.Addrs[i:]...), r.Addrs[:i]...)
		}
	}
	return r.Addrs
}

// entry is a remote as it is in the file. Several addresses are in one string, separated by commas, as Incus reads
// and writes them since version 7.0. A list in addrs is read, too.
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
			if addr = strings.TrimSpace(addr); addr != "" {
				r.Addrs = append(r.Addrs, addr)
			}
		}
	}
	if r.Protocol == "" {
		r.Protocol = ProtocolIncus
	}
	return r
}

// write writes the remote into its mapping in the file. It does not touch values that have not changed. It leaves out
// empty values, as Incus does.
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

// imagesRemote returns the image server that Incus knows if there is no file.
func imagesRemote() Remote {
	return Remote{Addrs: []string{"https://images.linuxcontainers.org"}, Protocol: ProtocolSimpleStreams, Public: true}
}

// CheckName refuses a name that a remote cannot have. The names of its certificate files contain the name.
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
