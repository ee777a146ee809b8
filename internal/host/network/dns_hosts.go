package network

import (
	"os"
	"regexp"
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
	case include != "" || m.cfg.HasTenants == nil || !m.cfg.HasTenants(n.ID):
		return nil
	case fileMatches("/etc/resolv.conf", stubResolver) && fileMatches(resolvedUpstreams, anyResolver):
		return []string{"--no-hosts", "--resolv-file=" + resolvedUpstreams} // the stub answers from /etc/hosts itself
	}
	return []string{"--no-hosts"}
}

func fileMatches(name string, pattern *regexp.Regexp) bool {
	text, err := os.ReadFile(name)
	return err == nil && pattern.Match(text)
}
