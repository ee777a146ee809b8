package preseed

import (
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// A join file whose template was rendered without the token is a valid bootstrap file, and would start a second cluster.
// Files that several servers share look much the same, so only the clearest case is refused, and the others get a warning.

const joinOrBootstrapHint = "to join a cluster, set cluster_token to the output of incus cluster add NAME on a member; to bootstrap a new one, "

// hasEmptyToken reports whether the file has the key cluster_token, but no value for it.
func (p *Preseed) hasEmptyToken() bool {
	return p.Cluster.ClusterToken == "" && p.Source != nil && p.Source.Has("cluster", "cluster_token")
}

// errJoinWithoutToken refuses a file that has an empty token and entries in member_config.
func (p *Preseed) errJoinWithoutToken() error {
	return api.Errorf(api.BadRequest, "%scluster_token is empty, but member_config is only for a join; nothing was changed",
		p.linePrefix("cluster", "cluster_token")).WithHint(joinOrBootstrapHint + "omit both keys")
}

// errNoServerName refuses a file that has neither a token nor a name.
func (p *Preseed) errNoServerName() error {
	message := "ServerName is required when enabling clustering"
	if len(p.joinFields()) > 0 {
		message = "cluster: the file has neither a cluster_token to join a cluster, nor a server_name to bootstrap one"
	}
	return api.Errorf(api.BadRequest, "%s", message).WithHint(joinOrBootstrapHint + "add server_name to the section cluster")
}

// joinFields names the fields of the cluster section that suggest a join.
func (p *Preseed) joinFields() []string {
	var fields []string
	// A preseed that Incus has printed lists all keys, also the empty ones.
	if p.hasEmptyToken() && !p.Source.Has("cluster", "cluster_address") {
		fields = append(fields, "an empty cluster_token")
	}
	if p.Cluster.ServerAddress != "" {
		fields = append(fields, "server_address")
	}
	if len(p.Cluster.MemberConfig) > 0 {
		fields = append(fields, "member_config (ignored)")
	}
	return fields
}

// warnOfJoinFields warns if a file that joins no cluster looks as if it should.
func (p *Preseed) warnOfJoinFields(a *cli.App) {
	if p.Cluster == nil || p.Joins() {
		return
	}
	fields := p.joinFields()
	if len(fields) == 0 {
		return
	}
	effect := "bootstraps a new cluster"
	if !p.bootstraps() {
		effect = "does not enable clustering"
	}
	a.Warnf("the file has no join token and %s, although it has fields of a join: %s", effect, strings.Join(fields, ", "))
}
