// Package preseed parses, validates, applies and dumps preseeds, the declarative setup of a server.
//
// A preseed is validated against the server before the first change, and applying it is idempotent.
package preseed

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"net"
	"os"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/document"
)

// A Preseed is the declarative configuration of a server, as read by "incus admin init".
type Preseed struct {
	Config         api.ConfigMap           `yaml:"config,omitempty"`
	StoragePools   []api.StoragePoolsPost  `yaml:"storage_pools,omitempty"`
	StorageVolumes []Volume                `yaml:"storage_volumes,omitempty"`
	Networks       []Network               `yaml:"networks,omitempty"`
	Profiles       []Profile               `yaml:"profiles,omitempty"`
	Projects       []api.ProjectsPost      `yaml:"projects,omitempty"`
	ClusterGroups  []api.ClusterGroupsPost `yaml:"cluster_groups,omitempty"`
	Certificates   []api.CertificatesPost  `yaml:"certificates,omitempty"`
	Cluster        *Cluster                `yaml:"cluster,omitempty"`

	// Token is the decoded join token, or nil.
	Token *api.ClusterMemberJoinToken `yaml:"-"`
	// Confirmed says that the user has seen what a join deletes, and has agreed.
	Confirmed bool `yaml:"-"`
	// PrintRequested says that the user of a dialogue wants to see the preseed.
	PrintRequested bool `yaml:"-"`
	// Source is the parsed document, or nil if the preseed was not read from a file.
	Source *document.Document `yaml:"-"`
}

// Volume is an entry of the storage_volumes section.
type Volume struct {
	api.StorageVolumesPost `yaml:",inline"`
	Pool                   string `yaml:"pool"`
	Project                string `yaml:"project,omitempty"`
}

// Network is an entry of the networks section.
type Network struct {
	api.NetworksPost `yaml:",inline"`
	Project          string `yaml:"project,omitempty"`
	// Optional marks the overlay that a dialogue proposes. A host that cannot have it forms the cluster without it.
	Optional bool `yaml:"-"`
}

// Profile is an entry of the profiles section.
type Profile struct {
	api.ProfilesPost `yaml:",inline"`
	Project          string `yaml:"project,omitempty"`
}

// Cluster is the cluster section.
type Cluster struct {
	api.ClusterPut `yaml:",inline"`
}

// Joins reports whether the server should join an existing cluster.
func (p *Preseed) Joins() bool {
	return p.Cluster != nil && (p.Cluster.ClusterToken != "" || p.Cluster.ClusterAddress != "")
}

// sections returns the names of all sections that are not empty, except cluster.
func (p *Preseed) sections() []string {
	var names []string
	for _, section := range []struct {
		name    string
		entries int
	}{
		{"config", len(p.Config)}, {"storage_pools", len(p.StoragePools)}, {"storage_volumes", len(p.StorageVolumes)},
		{"networks", len(p.Networks)}, {"profiles", len(p.Profiles)}, {"projects", len(p.Projects)}, {"cluster_groups", len(p.ClusterGroups)},
		{"certificates", len(p.Certificates)},
	} {
		if section.entries > 0 {
			names = append(names, section.name)
		}
	}
	return names
}

// WildcardPort returns the port of an address that stands for all addresses of a host, and "" for any other address.
func WildcardPort(address string) string {
	host, port, err := net.SplitHostPort(client.CanonicalAddress(address))
	if address == "" || err != nil || host != "" && !net.ParseIP(host).IsUnspecified() {
		return ""
	}
	return port
}

// bootstraps reports whether the server should become the first member of a cluster.
func (p *Preseed) bootstraps() bool {
	return p.Cluster != nil && p.Cluster.Enabled && !p.Joins()
}

// configFor returns the server configuration to apply. An existing member keeps its cluster address. For a new first
// member, the cluster address defaults to server_address, which a file shared by all servers may set, or else to the
// listen address.
func (p *Preseed) configFor(clustered bool) api.ConfigMap {
	config := maps.Clone(p.Config)
	address, isSet := config["cluster.https_address"]
	if !p.bootstraps() || clustered || isSet && address != "" {
		return config
	}
	address = config["core.https_address"]
	if p.Cluster.ServerAddress != "" {
		address = client.CanonicalAddress(p.Cluster.ServerAddress)
	}
	if address != "" {
		config = MergeConfig(config, api.ConfigMap{"cluster.https_address": address})
	}
	return config
}

// Parse parses and validates a preseed without contacting a server.
func Parse(data []byte) (*Preseed, error) {
	p, source, err := document.Read[Preseed](withUnwrappedToken(data))
	if err != nil {
		return nil, api.Errorf(api.BadRequest, "Failed to parse the preseed: %v", err).
			WithHint("correct the file; keys are listed in docs/how-to/bootstrap.md")
	}
	p.Source = source
	p.NormalizeAddresses()
	if err := p.ValidateSections(); err != nil {
		return nil, err
	}
	if p.Cluster == nil {
		return &p, nil
	}
	return &p, p.ValidateCluster()
}

// NormalizeAddresses converts URLs to addresses, because users copy URLs from "incus cluster list".
func (p *Preseed) NormalizeAddresses() {
	for _, key := range []string{"core.https_address", "cluster.https_address"} {
		if value, ok := p.Config[key]; ok {
			p.Config[key] = TrimScheme(value)
		}
	}
	if p.Cluster != nil {
		p.Cluster.ServerAddress, p.Cluster.ClusterAddress = TrimScheme(p.Cluster.ServerAddress), TrimScheme(p.Cluster.ClusterAddress)
	}
}

// TrimScheme converts an HTTPS URL to an address, and returns other input unchanged.
func TrimScheme(address string) string {
	if rest, isURL := strings.CutPrefix(address, "https://"); isURL {
		return strings.TrimSuffix(rest, "/")
	}
	return address
}

// linePrefix returns the "line N: " prefix for an error about the value at path, or "" without a source file.
func (p *Preseed) linePrefix(path ...any) string {
	if p.Source == nil {
		return ""
	}
	return fmt.Sprintf("line %d: ", p.Source.Line(path...))
}

// ValidateSections rejects unnamed entries, volumes without a pool, and invalid certificates.
func (p *Preseed) ValidateSections() error {
	err := cmp.Or(
		p.validateNames("storage_pools", cli.NamesOf(p.StoragePools, func(e api.StoragePoolsPost) string { return e.Name })),
		p.validateNames("storage_volumes", cli.NamesOf(p.StorageVolumes, func(e Volume) string { return e.Name })),
		p.validateNames("networks", cli.NamesOf(p.Networks, func(e Network) string { return e.Name })),
		p.validateNames("profiles", cli.NamesOf(p.Profiles, func(e Profile) string { return e.Name })),
		p.validateNames("projects", cli.NamesOf(p.Projects, func(e api.ProjectsPost) string { return e.Name })),
		p.validateNames("cluster_groups", cli.NamesOf(p.ClusterGroups, func(e api.ClusterGroupsPost) string { return e.Name })),
	)
	if err != nil {
		return err
	}
	for i, v := range p.StorageVolumes {
		if v.Pool == "" {
			return api.Errorf(api.BadRequest, "%sthe storage volume %q has no pool; nothing was changed", p.linePrefix("storage_volumes", i, "pool"), v.Name).
				WithHint(`write the name of its storage pool after "pool:"; in a file that was printed from Incus 7.3 it is missing`)
		}
	}
	for i, c := range p.Certificates {
		if err := p.validateCertificateEntry(i, c); err != nil {
			return err
		}
	}
	return nil
}

// validateNames rejects the unnamed entries of a section.
func (p *Preseed) validateNames(section string, names []string) error {
	for i, name := range names {
		if name == "" {
			return api.Errorf(api.BadRequest, "%san entry of %s has no name; nothing was changed", p.linePrefix(section, i, "name"), section).
				WithHint(`add the key "name" to it`)
		}
	}
	return nil
}

// validateCertificateEntry rejects an entry that does more than add a client certificate. A preseed can neither print a
// new token nor redeem one, which needs the client's own connection.
func (p *Preseed) validateCertificateEntry(i int, c api.CertificatesPost) error {
	invalid := func(key, format string, args ...any) *api.Error {
		return api.Errorf(api.CertInvalid, p.linePrefix("certificates", i, key)+"certificates: "+format+"; nothing was changed", args...).
			WithHint("specify name, type (client or metrics) and certificate, as printed by incus remote get-client-certificate on the client")
	}
	switch {
	case c.Token || c.TrustToken != "" || c.Password != "":
		return invalid("name", "the entry %q is about a token", c.Name)
	case c.Type != api.CertificateClient && c.Type != api.CertificateMetrics:
		return invalid("type", "the entry %q has type %q", c.Name, c.Type)
	case len(c.Projects) > 0 && !c.Restricted:
		return invalid("projects", "the entry %q has projects and is not restricted: the client would have full access", c.Name).
			WithHint(`add "restricted: true" to it, or omit projects`)
	}
	cert, err := document.Certificate([]byte(c.Certificate))
	if err != nil {
		return invalid("certificate", "the certificate of %q: %v", c.Name, err)
	}
	p.Certificates[i].Certificate = base64.StdEncoding.EncodeToString(cert.Raw)
	return nil
}

// fingerprintOf returns the fingerprint of a validated certificate entry.
func fingerprintOf(c api.CertificatesPost) string {
	cert, err := document.Certificate([]byte(c.Certificate))
	if err != nil {
		return strconv.Quote(c.Name)
	}
	return client.Fingerprint(cert)
}

// ValidateCluster validates the cluster section without contacting a server.
func (p *Preseed) ValidateCluster() error {
	c := p.Cluster
	if err := c.CheckKeepData(); err != nil {
		return err
	}
	switch {
	case p.Joins():
		return p.validateJoin()
	case !c.Enabled && c.ServerName != "":
		return api.Errorf(api.BadRequest, "cluster: server_name %q is given, but enabled is not true", c.ServerName)
	case !c.Enabled:
		return nil
	case c.ClusterCertificate != "" || c.ClusterCertificatePath != "":
		return api.Errorf(api.BadRequest, "cluster: the join keys require cluster_token or cluster_address").
			WithHint("to join, add the token from incus cluster add NAME; to bootstrap, omit those keys")
	case c.ClusterPassword != "":
		return api.Errorf(api.BadRequest, "cluster: cluster_password requires cluster_address and cluster_certificate to identify the cluster")
	case p.hasEmptyToken() && len(c.MemberConfig) > 0:
		return p.errJoinWithoutToken()
	case c.ServerName == "":
		return p.errNoServerName()
	}
	if err := api.ValidateMemberName(c.ServerName); err != nil {
		return p.invalidValueError("server_name", c.ServerName, err)
	}
	return nil
}

// invalidValueError adds the line number and value to err. Pass an empty value for a secret.
func (p *Preseed) invalidValueError(key, value string, err error) error {
	apiErr := cli.WithDefaultHint(err)
	if value != "" {
		apiErr.Message += fmt.Sprintf(": %q", value)
	}
	apiErr.Message = p.linePrefix("cluster", key) + apiErr.Message
	return apiErr
}

// validateJoin validates the join settings, and loads the certificate file and the token.
func (p *Preseed) validateJoin() error {
	c := p.Cluster
	switch {
	case !c.Enabled:
		return api.Errorf(api.BadRequest, "cluster: a join needs enabled: true")
	case c.ClusterPassword != "" && c.ClusterToken != "":
		return api.Errorf(api.BadRequest, "cluster: specify cluster_token or cluster_password, not both")
	case c.ClusterPassword != "" && c.ServerName == "":
		return api.Errorf(api.BadRequest, "cluster: a join with cluster_password needs server_name, the name under which this server joins")
	case c.ServerAddress == "":
		return api.Errorf(api.AddressInvalid, "cluster: a join needs server_address, the address under which members reach this server")
	}
	if c.ClusterCertificatePath != "" {
		data, err := os.ReadFile(c.ClusterCertificatePath)
		if err != nil {
			return fmt.Errorf("cluster_certificate_path: %w", err)
		}
		if _, err := document.Certificate(data); err != nil {
			return cli.Errorf(api.CertInvalid, "cluster_certificate_path: %s: %v", c.ClusterCertificatePath, err)
		}
		c.ClusterCertificate = string(data)
	}
	if c.ClusterToken != "" {
		token, err := api.ParseJoinToken(c.ClusterToken)
		if err != nil {
			return p.invalidValueError("cluster_token", "", err)
		}
		p.Token = token
		c.ClusterToken = token.String() // as members of every version read it
	}
	return p.validateClusterCertificate()
}

// validateClusterCertificate validates the cluster certificate. It is required without a token. With a token it is
// optional, and must match the token's fingerprint.
func (p *Preseed) validateClusterCertificate() error {
	c := p.Cluster
	if c.ClusterCertificate == "" {
		if p.Token == nil {
			return api.Errorf(api.BadRequest, "cluster: a join needs cluster_token, or cluster_address and cluster_certificate").
				WithHint("issue a token on a member: incus cluster add NAME")
		}
		return nil
	}
	if c.ClusterAddress == "" {
		return api.Errorf(api.BadRequest, "cluster: cluster_certificate is given without cluster_address")
	}
	certificate, err := document.Certificate([]byte(c.ClusterCertificate))
	if err != nil {
		return cli.Errorf(api.CertInvalid, "%scluster_certificate: %v", p.linePrefix("cluster", "cluster_certificate"), err)
	}
	c.ClusterCertificate = cli.EncodeCertificate(certificate)
	if p.Token != nil && !strings.EqualFold(client.Fingerprint(certificate), p.Token.Fingerprint) {
		return cli.Errorf(api.FingerprintMatch, "cluster_certificate is not the certificate that the token names")
	}
	return nil
}

// Read reads and validates the preseed in the named file; "-" is stdin.
func Read(a *cli.App, name string) (*Preseed, error) {
	data, err := a.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("read preseed: %w", err)
	}
	p, err := Parse(data)
	if err != nil {
		return nil, err
	}
	p.warnOfJoinFields(a)
	if p.Source.Empty() {
		a.Warnf("the preseed has no keys; nothing is changed")
	}
	return p, nil
}

// Printable returns the preseed for output, omitting values that the token already contains.
func (p *Preseed) Printable() any {
	type cluster struct {
		ServerName         string                       `yaml:"server_name"`
		Enabled            bool                         `yaml:"enabled"`
		ServerAddress      string                       `yaml:"server_address,omitempty"`
		ClusterToken       string                       `yaml:"cluster_token,omitempty"`
		ClusterAddress     string                       `yaml:"cluster_address,omitempty"`
		ClusterCertificate string                       `yaml:"cluster_certificate,omitempty"`
		ClusterPassword    string                       `yaml:"cluster_password,omitempty"`
		MemberConfig       []api.ClusterMemberConfigKey `yaml:"member_config,omitempty"`
		KeepData           bool                         `yaml:"keep_data,omitempty"`
		Rename             []api.JoinRename             `yaml:"rename,omitempty"`
		AllowRestart       bool                         `yaml:"allow_restart,omitempty"`
	}
	out := struct {
		Config       api.ConfigMap          `yaml:"config,omitempty"`
		StoragePools []api.StoragePoolsPost `yaml:"storage_pools,omitempty"`
		Networks     []Network              `yaml:"networks,omitempty"`
		Profiles     []Profile              `yaml:"profiles,omitempty"`
		Cluster      *cluster               `yaml:"cluster,omitempty"`
	}{Config: p.Config, StoragePools: p.StoragePools, Networks: p.Networks, Profiles: p.Profiles}
	if c := p.Cluster; c != nil {
		out.Cluster = &cluster{
			ServerName: c.ServerName, Enabled: c.Enabled, ServerAddress: c.ServerAddress, ClusterToken: c.ClusterToken,
			ClusterPassword: c.ClusterPassword, MemberConfig: c.MemberConfig, KeepData: c.KeepData, Rename: c.Rename,
			AllowRestart: c.AllowRestart,
		}
		if c.ClusterPassword != "" {
			out.Cluster.ClusterAddress, out.Cluster.ClusterCertificate = c.ClusterAddress, c.ClusterCertificate
		}
	}
	return out
}

// SetMemberKey sets a member-specific key of a pool or network for the first member.
func (p *Preseed) SetMemberKey(key api.ClusterMemberConfigKey) {
	for i, pool := range p.StoragePools {
		if key.Entity == "storage-pool" && pool.Name == key.Name {
			p.StoragePools[i].Config = MergeConfig(pool.Config, api.ConfigMap{key.Key: key.Value})
		}
	}
	for i, network := range p.Networks {
		if key.Entity == "network" && network.Name == key.Name {
			p.Networks[i].Config = MergeConfig(network.Config, api.ConfigMap{key.Key: key.Value})
		}
	}
}

// SetConfig sets a key of the config section.
func (p *Preseed) SetConfig(key, value string) {
	if p.Config == nil {
		p.Config = api.ConfigMap{}
	}
	p.Config[key] = value
}

// AddDevices adds a root disk on pool and a NIC to the default profile. Either may be empty.
func (p *Preseed) AddDevices(pool string, nic api.ConfigMap) {
	devices := map[string]api.ConfigMap{}
	if pool != "" {
		devices["root"] = api.ConfigMap{"type": "disk", "path": "/", "pool": pool}
	}
	if nic != nil {
		devices["eth0"] = nic
	}
	if len(devices) > 0 {
		p.Profiles = []Profile{{ProfilesPost: api.ProfilesPost{Name: api.DefaultProfile, ProfilePut: api.ProfilePut{Devices: devices}}}}
	}
}
