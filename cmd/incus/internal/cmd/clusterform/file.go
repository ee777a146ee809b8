package clusterform

import (
	"cmp"
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/dialogue"
	"incusd/cmd/incus/internal/document"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/session"
)

// A formFile is the preseed shared by all servers of a session. Each server finds its entry by name.
type formFile struct {
	// Initiator is the server that opens the session. The others connect to InitiatorAddress, or else discover it by
	// multicast, limited to LookupSubnet if set.
	Initiator         string `yaml:"initiator"`
	InitiatorAddress  string `yaml:"initiator_address"`
	LookupSubnet      string `yaml:"lookup_subnet"`
	SessionPassphrase string `yaml:"session_passphrase"`
	// LookupTimeout and SessionTimeout are in seconds. The longer one applies, because servers may start minutes apart.
	LookupTimeout  int          `yaml:"lookup_timeout"`
	SessionTimeout int          `yaml:"session_timeout"`
	Systems        []formSystem `yaml:"systems"`

	// The cluster-wide sections, as in the preseed of "incus admin init".
	preseedSections `yaml:",inline"`

	// source is the parsed document, for line numbers in errors.
	source *document.Document
}

// preseedSections are the cluster-wide sections of a preseed.
type preseedSections struct {
	Config        api.ConfigMap           `yaml:"config"`
	StoragePools  []api.StoragePoolsPost  `yaml:"storage_pools"`
	Networks      []preseed.Network       `yaml:"networks"`
	Profiles      []preseed.Profile       `yaml:"profiles"`
	Projects      []api.ProjectsPost      `yaml:"projects"`
	ClusterGroups []api.ClusterGroupsPost `yaml:"cluster_groups"`
	Certificates  []api.CertificatesPost  `yaml:"certificates"`
}

// A formSystem is the entry of one server.
type formSystem struct {
	Name    string `yaml:"name"`
	Address string `yaml:"address"`
	// MemberConfig holds the member-specific keys of pools and networks.
	MemberConfig []api.ClusterMemberConfigKey `yaml:"member_config"`
	// KeepData, Rename and AllowRestart are as in the preseed of a join.
	KeepData     bool             `yaml:"keep_data"`
	Rename       []api.JoinRename `yaml:"rename"`
	AllowRestart bool             `yaml:"allow_restart"`
	// Storage selects the disk of the pool "local", in MicroCloud's syntax.
	Storage *struct {
		Local *struct {
			Path string `yaml:"path"`
			Wipe bool   `yaml:"wipe"`
		} `yaml:"local"`
	} `yaml:"storage"`
}

// localPool is the pool that storage.local configures.
const localPool = "local"

// memberKeys returns the member-specific keys of a system, including those implied by Storage.
func (s formSystem) memberKeys() []api.ClusterMemberConfigKey {
	own := slices.Clone(s.MemberConfig)
	if s.Storage != nil && s.Storage.Local != nil {
		own = append(own, api.ClusterMemberConfigKey{Entity: "storage-pool", Name: localPool, Key: "source", Value: s.Storage.Local.Path})
		if s.Storage.Local.Wipe {
			own = append(own, api.ClusterMemberConfigKey{Entity: "storage-pool", Name: localPool, Key: "source.wipe", Value: "true"})
		}
	}
	return own
}

// parseFormFile parses and validates a file. It has no side effects.
func parseFormFile(data []byte) (*formFile, error) {
	f, source, err := document.Read[formFile](data)
	if err != nil {
		return nil, api.Errorf(api.BadRequest, "Failed to parse the file: %v", err).
			WithHint("correct the file; its keys are in docs/how-to/form-together.md")
	}
	f.source = source
	f.normalizeAddresses()
	return &f, f.validate()
}

// normalizeAddresses converts URLs to addresses, as for a single-server preseed.
func (f *formFile) normalizeAddresses() {
	(&preseed.Preseed{Config: f.Config}).NormalizeAddresses()
	f.InitiatorAddress = preseed.TrimScheme(f.InitiatorAddress)
	for i := range f.Systems {
		f.Systems[i].Address = preseed.TrimScheme(f.Systems[i].Address)
	}
}

func (f *formFile) validate() error {
	invalid := func(format string, args ...any) error {
		return api.Errorf(api.BadRequest, format+"; nothing was changed", args...).WithHint("the keys of the file are in docs/how-to/form-together.md")
	}
	seen := map[string]bool{}
	for i, s := range f.Systems {
		line := f.source.Line("systems", i)
		if err := api.ValidateMemberName(s.Name); err != nil {
			return invalid("line %d: systems: %q: %v", line, s.Name, err)
		}
		if s.Address != "" && cli.ValidateAddress(s.Address) != nil {
			return invalid("line %d: systems: the address %q of %q is invalid", line, s.Address, s.Name)
		}
		if !s.KeepData && (len(s.Rename) > 0 || s.AllowRestart) {
			return invalid("line %d: systems: rename and allow_restart of %q require keep_data: true", line, s.Name)
		}
		if s.KeepData && strings.EqualFold(s.Name, f.Initiator) {
			return invalid("line %d: systems: keep_data does not apply to the initiator %q, which always keeps its data", line, s.Name)
		}
		if key := strings.ToLower(s.Name); seen[key] {
			return invalid("line %d: systems: %q is listed more than once", line, s.Name)
		} else {
			seen[key] = true
		}
	}
	switch {
	case f.Initiator == "":
		return invalid("initiator is missing: the name of the server that opens the session")
	case f.SessionPassphrase == "":
		return invalid("session_passphrase is missing: a secret shared by the servers")
	case len(f.Systems) == 0:
		return invalid("systems is missing: the names of the servers")
	case f.InitiatorAddress != "" && cli.ValidateAddress(f.InitiatorAddress) != nil:
		return invalid("initiator_address %q is not a valid address", f.InitiatorAddress)
	case f.LookupTimeout < 0 || f.SessionTimeout < 0:
		return invalid("lookup_timeout and session_timeout must be numbers of seconds")
	}
	if _, err := f.subnet(); err != nil {
		return invalid("lookup_subnet: %v", err)
	}
	return (&preseed.Preseed{
		Config: f.Config, StoragePools: f.StoragePools, Networks: f.Networks, Profiles: f.Profiles, Projects: f.Projects,
		ClusterGroups: f.ClusterGroups, Certificates: f.Certificates, Source: f.source,
	}).ValidateSections()
}

func (f *formFile) subnet() (*net.IPNet, error) {
	if f.LookupSubnet == "" {
		return nil, nil
	}
	_, subnet, err := net.ParseCIDR(f.LookupSubnet)
	return subnet, err
}

// system returns the entry of the named server.
func (f *formFile) system(name string) (formSystem, bool) {
	at := slices.IndexFunc(f.Systems, func(s formSystem) bool { return strings.EqualFold(s.Name, name) })
	if at < 0 {
		return formSystem{}, false
	}
	return f.Systems[at], true
}

// runPreseed performs this server's role in the preseed file.
func (s *participant) runPreseed(ctx context.Context, flags formFlags) error {
	data, err := s.app.ReadFile(flags.preseed)
	if err != nil {
		return err
	}
	file, err := parseFormFile(data)
	if err != nil {
		return err
	}
	s.unattended, s.passphrase = true, file.SessionPassphrase
	if seconds := max(file.LookupTimeout, file.SessionTimeout); seconds > 0 {
		s.timeout = time.Duration(seconds) * time.Second
	}
	subnet, err := file.subnet()
	if err != nil {
		return err
	}
	own, isListed := s.findSelf(file, flags.name)
	if strings.EqualFold(s.name, file.Initiator) {
		if s.address, err = s.chooseAddress(cmp.Or(flags.address, own.Address, file.InitiatorAddress), subnet); err != nil {
			return err
		}
		h := s.newInitiator(file, own)
		h.mesh = h.mesh || flags.mesh
		return h.run(ctx)
	}
	if !isListed {
		return api.Errorf(api.NotFound, "This server, %q, is not among the systems of the file: %s", s.name, strings.Join(cli.NamesOf(file.Systems, func(s formSystem) string { return s.Name }), ", ")).
			WithHint("select this server's entry with --name")
	}
	s.system = own
	search := session.Search{Passphrase: s.passphrase, Address: cmp.Or(flags.initiator, file.InitiatorAddress), From: localIPIn(subnet), KeepTrying: true}
	return s.join(ctx, search, cmp.Or(flags.address, own.Address), file.Initiator)
}

// findSelf finds this server's entry by --name, by member name, or by host name with or without its domain.
func (s *participant) findSelf(file *formFile, given string) (formSystem, bool) {
	names := []string{given, s.name}
	if host, err := os.Hostname(); err == nil && given == "" && !s.cluster.Enabled {
		short, _, _ := strings.Cut(host, ".")
		names = append(names, host, short)
	}
	for _, name := range names {
		if system, ok := file.system(name); ok && name != "" {
			s.name = system.Name
			return system, true
		}
		if name != "" && strings.EqualFold(name, file.Initiator) {
			s.name = file.Initiator
			return formSystem{}, false
		}
	}
	return formSystem{}, false
}

// newInitiator returns an initiator configured from file. own is this server's entry.
func (s *participant) newInitiator(file *formFile, own formSystem) *initiator {
	h := &initiator{participant: s, expect: []string{}, memberConfig: map[string][]api.ClusterMemberConfigKey{}}
	for _, system := range file.Systems {
		if !strings.EqualFold(system.Name, s.name) {
			h.expect = append(h.expect, system.Name)
			h.memberConfig[system.Name] = system.memberKeys()
		}
	}
	h.plan = &preseed.Preseed{
		StoragePools: slices.Clone(file.StoragePools), Networks: slices.Clone(file.Networks), Profiles: file.Profiles,
		Projects: file.Projects, ClusterGroups: file.ClusterGroups, Certificates: file.Certificates, Source: file.source,
	}
	h.plan.Config, h.mesh = preseed.CutMesh(file.Config)
	if own.Storage != nil && !slices.ContainsFunc(h.plan.StoragePools, func(p api.StoragePoolsPost) bool { return p.Name == localPool }) {
		driver := dialogue.DefaultDriver(s.app, cli.StorageDrivers(s.server))
		h.plan.StoragePools = append(h.plan.StoragePools, api.StoragePoolsPost{Name: localPool, Driver: driver})
	}
	for _, key := range own.memberKeys() {
		h.plan.SetMemberKey(key)
	}
	return h
}
