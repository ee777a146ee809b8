package network

import (
	"maps"
	"os"
	"regexp"
	"slices"
)

// resolvedUpstreams has the name servers that systemd-resolved asks.
const resolvedUpstreams = "/run/systemd/resolve/resolv.conf"

var (
	stubResolver = regexp.MustCompile(`(?m)^nameserver\s+127\.0\.0\.53\s*$`)
	anyResolver  = regexp.MustCompile(`(?m)^nameserver\s`)
)

// hostsArgs returns the arguments that keep the host's /etc/hosts out of a network's DNS, if its key or its tenants require that.
func (m *Manager) hostsArgs(n Network) []string {
	switch include := n.Config["dns.include_hosts"]; {
	case include == "false":
		return []string{"--no-hosts"}
	case include != "" || !m.hasTenants(n):
		return nil
	case fileMatches("/etc/resolv.conf", stubResolver) && fileMatches(resolvedUpstreams, anyResolver):
		return []string{"--no-hosts", "--resolv-file=" + resolvedUpstreams} // the stub answers from /etc/hosts itself
	}
	return []string{"--no-hosts"}
}

// hasTenants reports whether tenants use a network. A NIC that is being hot-plugged is not in the cluster's state yet.
func (m *Manager) hasTenants(n Network) bool {
	if m.cfg.HasTenants != nil && m.cfg.HasTenants(n.ID) {
		return true
	}
	m.acls.Lock()
	nics := slices.Collect(maps.Values(m.acls.nics))
	m.acls.Unlock()
	return slices.ContainsFunc(nics, func(nic NIC) bool { return nic.Parent == n.Name && m.isTenant(nic) })
}

func (m *Manager) isTenant(n NIC) bool { return m.cfg.IsTenant != nil && m.cfg.IsTenant(n.Container) }

func fileMatches(name string, pattern *regexp.Regexp) bool {
	text, err := os.ReadFile(name)
	return err == nil && pattern.Match(text)
}
