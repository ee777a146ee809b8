package preseed

import (
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
)

// Bootstrap applies the configuration and, if p enables clustering, bootstraps the cluster. An optional network comes last, so that
// it cannot prevent the rest. If the host cannot have that network, Bootstrap removes it from p.
func Bootstrap(ctx context.Context, a *cli.App, c *client.Client, p *Preseed) error {
	required, optional := p.withoutOptional()
	if err := bootstrap(ctx, a, c, required); err != nil || optional == nil {
		return err
	}
	if !tryNetwork(ctx, a, c, *optional, p.Profiles[0]) {
		*p = *required
	}
	return ctx.Err()
}

func bootstrap(ctx context.Context, a *cli.App, c *client.Client, p *Preseed) error {
	cluster, etag, err := c.Cluster(ctx)
	if err != nil {
		return err
	}
	if p.bootstraps() && cluster.Enabled && cluster.ServerName != p.Cluster.ServerName {
		return cli.Errorf(api.AlreadyClustered, "This server is already clustered, as %q", cluster.ServerName)
	}
	ap := &applier{client: c, clustered: cluster.Enabled}
	if err := ap.validate(ctx, p); err != nil {
		return err
	}
	config, enablesMesh := p.configFor(cluster.Enabled), false
	if p.bootstraps() && !cluster.Enabled {
		config, enablesMesh = CutMesh(config)
	}
	if len(config) > 0 {
		ap.step("config", func() error {
			server, _, err := c.Server(ctx)
			if err != nil {
				return err
			}
			maps.DeleteFunc(config, func(key, value string) bool { return server.Config[key] == value })
			if len(config) == 0 {
				return nil // already applied
			}
			return cli.SetServerConfig(ctx, c, config)
		})
	}
	ap.applyEntities(ctx, p)
	for _, certificate := range p.Certificates {
		ap.step("certificate "+certificate.Name, func() error { return ap.applyCertificate(ctx, certificate) })
	}
	if p.bootstraps() && !cluster.Enabled {
		ap.step("cluster", func() error { return enable(ctx, a, c, p.Cluster.ServerName, etag) })
	}
	if enablesMesh {
		ap.step("mesh", func() error { return EnableMesh(ctx, c) })
	}
	for _, group := range p.ClusterGroups {
		ap.step("cluster group "+group.Name, func() error { return ap.applyGroup(ctx, group) })
	}
	return ap.err
}

// enable bootstraps a cluster with this server as its first member.
func enable(ctx context.Context, a *cli.App, c *client.Client, name, etag string) error {
	op, err := c.UpdateCluster(ctx, api.ClusterPut{Cluster: api.Cluster{ServerName: name, Enabled: true}}, etag)
	if err != nil {
		return err
	}
	if _, err = a.WaitBounded(ctx, c, op, "Creating the cluster"); err == nil {
		clusterops.WarnAddresses(ctx, a, c)
	}
	return err
}

// Join asks the daemon to join the cluster in p. A retry resumes an interrupted attempt.
func Join(ctx context.Context, a *cli.App, c *client.Client, p *Preseed) error {
	if err := p.checkMemberMeshKeys(); err != nil {
		return err
	}
	isMember, err := appearsJoined(ctx, c, p.Token)
	if err != nil {
		return err
	}
	if isMember {
		return rejoin(ctx, a, c, p)
	}
	put, err := p.Request(ctx, a, c)
	if err != nil {
		return err
	}
	undo, err := p.listenOnWildcard(ctx, c)
	if err != nil {
		return err
	}
	err = requestJoin(ctx, a, c, p, put)
	if err != nil && ctx.Err() == nil && !errors.Is(err, api.OutcomeUnknown) { // the daemon has given up the join
		if undoErr := undo(); undoErr != nil {
			a.Warnf("this server still listens on all its addresses: %v", undoErr)
		}
	}
	return err
}

// requestJoin sends the result of Request to the daemon, and waits for the join.
func requestJoin(ctx context.Context, a *cli.App, c *client.Client, p *Preseed, put *api.ClusterPut) error {
	if ignored := p.sections(); len(ignored) > 0 {
		a.Warnf("ignored: %s. A joining server adopts the cluster's configuration", strings.Join(ignored, ", "))
	}
	if err := p.announceLosses(ctx, a, c, put); err != nil {
		return err
	}
	var op *api.Operation
	var err error
	if put.KeepData && !p.Confirmed {
		_, err = p.ShowPlan(ctx, a, c, api.JoinDryRunPost{ClusterPut: *put})
	}
	if err == nil {
		op, err = c.UpdateCluster(ctx, *put, "")
	}
	if errors.Is(err, api.AlreadyClustered) { // the daemon may have finished an earlier attempt meanwhile
		if isMember, checkErr := appearsJoined(ctx, c, p.Token); checkErr == nil && isMember {
			return rejoin(ctx, a, c, p)
		}
	}
	if err != nil {
		return err
	}
	return awaitJoin(ctx, a, c, op)
}

// listenOnWildcard applies a wildcard in core.https_address before a join, and removes the key from p. A server behind NAT needs
// it, because it cannot listen on its own cluster address. Any other value may be meant for the first member.
func (p *Preseed) listenOnWildcard(ctx context.Context, c *client.Client) (undo func() error, err error) {
	const key = "core.https_address"
	address, unchanged := p.Config[key], func() error { return nil }
	if WildcardPort(address) == "" {
		return unchanged, nil
	}
	delete(p.Config, key)
	server, _, err := c.Server(ctx)
	if err != nil || server.Config[key] == address {
		return unchanged, err
	}
	undo = func() error { // also after Ctrl-C
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		return cli.SetServerConfig(ctx, c, api.ConfigMap{key: server.Config[key]})
	}
	return undo, cli.SetServerConfig(ctx, c, api.ConfigMap{key: address})
}

// rejoin is Join for a server that already has the member name and the cluster certificate. The daemon decides whether
// it is a member; if it has just been removed, it joins again.
func rejoin(ctx context.Context, a *cli.App, c *client.Client, p *Preseed) error {
	put := p.Cluster.ClusterPut
	put.ServerAddress = client.CanonicalAddress(put.ServerAddress)
	put.MemberConfig = withoutDrivers(a, put.MemberConfig)
	put.ServerName = p.Token.ServerName
	if put.DiscardMissing {
		resolved, err := p.Request(ctx, a, c)
		if err == nil {
			err = p.announceLosses(ctx, a, c, resolved)
		}
		if err != nil {
			return err
		}
	}
	op, err := c.UpdateCluster(ctx, put, "")
	if errors.Is(err, api.AlreadyClustered) {
		a.Noticef("This server is already a member of that cluster, as %q", p.Token.ServerName)
		return nil
	}
	if err != nil {
		return err
	}
	return awaitJoin(ctx, a, c, op)
}

// appearsJoined reports whether the server appears to have joined with token already. This makes a join idempotent when
// the first response was lost.
func appearsJoined(ctx context.Context, c *client.Client, token *api.ClusterMemberJoinToken) (bool, error) {
	if token == nil {
		return false, nil
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return false, err
	}
	env := server.Environment
	return env.ServerClustered && env.ServerName == token.ServerName && env.CertificateFingerprint == token.Fingerprint, nil
}

// Request builds the join request from p, locating the cluster if p has only a token. It drops values that a
// joining server cannot choose, and changes nothing in the cluster.
func (p *Preseed) Request(ctx context.Context, a *cli.App, c *client.Client) (*api.ClusterPut, error) {
	put := p.Cluster.ClusterPut
	put.ServerAddress = client.CanonicalAddress(put.ServerAddress)
	put.MemberConfig = withoutDrivers(a, put.MemberConfig)
	if p.Token != nil {
		if put.ServerName != "" && put.ServerName != p.Token.ServerName {
			a.Warnf("server_name %q is ignored: the token is for %q", put.ServerName, p.Token.ServerName)
		}
		put.ServerName = p.Token.ServerName
	}
	if put.ClusterCertificate == "" {
		address, certificate, err := p.FindMember(ctx, a, c)
		if err != nil {
			return nil, err
		}
		put.ClusterAddress, put.ClusterCertificate = address, cli.EncodeCertificate(certificate)
	}
	put.ClusterAddress = client.CanonicalAddress(put.ClusterAddress)
	return &put, nil
}

// withoutDrivers drops pool drivers from the member-specific keys, with a warning. Drivers are cluster-wide, but an
// example in the Incus documentation sets one. The daemon validates all other keys against the cluster's state.
func withoutDrivers(a *cli.App, keys []api.ClusterMemberConfigKey) []api.ClusterMemberConfigKey {
	var kept []api.ClusterMemberConfigKey
	for _, k := range keys {
		if k.Key == "driver" {
			a.Warnf("member_config: key %q of %s %q is ignored: it is not member-specific", k.Key, k.Entity, k.Name)
			continue
		}
		kept = append(kept, k)
	}
	return kept
}
