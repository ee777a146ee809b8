package preseed

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"slices"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

const meshKey = "cluster.mesh"

// joinsMesh reports whether the join token is that of a cluster with a mesh.
func (p *Preseed) joinsMesh() bool { return p.Token != nil && p.Token.Mesh != nil }

// ConnectMesh makes the joining server c connect to the mesh in the token, and returns the members' addresses there. It does
// nothing if the token has no mesh.
func (p *Preseed) ConnectMesh(ctx context.Context, a *cli.App, c *client.Client) ([]string, error) {
	if !p.joinsMesh() {
		return nil, nil
	}
	status := a.StatusLine()
	status("Connecting to the cluster's mesh")
	defer status("")
	return c.AcceptMeshInvitation(ctx, api.MeshInvitationPost{
		Token: api.Secret(p.Cluster.ClusterToken), ServerAddress: client.CanonicalAddress(p.Cluster.ServerAddress),
	})
}

// FindMember locates a member of the cluster in the token, for the joining server c. A member behind NAT answers only in the
// mesh, and a client on another host than c reaches only the token's addresses, so FindMember tries both.
func (p *Preseed) FindMember(ctx context.Context, a *cli.App, c *client.Client) (string, *x509.Certificate, error) {
	inMesh, noPath := p.ConnectMesh(ctx, a, c)
	if noPath != nil && !errors.Is(noPath, api.AddressUnreach) { // the token may have former keys, which the join replaces
		return "", nil, noPath
	}
	search := *p.Token // the token itself must stay as it was issued
	search.Addresses = slices.Concat(search.Addresses, inMesh)
	address, certificate, err := a.FindMember(ctx, &search)
	if err != nil {
		return "", nil, cmp.Or(noPath, err)
	}
	return address, certificate, nil
}

// CutMesh returns config without cluster.mesh, and true, if that key enables the mesh. Only a cluster can have a mesh, so the
// caller sets the key later with EnableMesh. Any other value stays in config, for the daemon to validate.
func CutMesh(config api.ConfigMap) (api.ConfigMap, bool) {
	if enabled, _ := api.ParseBool(config[meshKey]); !enabled {
		return config, false
	}
	rest := maps.Clone(config)
	delete(rest, meshKey)
	return rest, true
}

// EnableMesh sets cluster.mesh. It blocks while the cluster tries the mesh on all members.
func EnableMesh(ctx context.Context, c *client.Client) error {
	return cli.SetServerConfig(ctx, c, api.ConfigMap{meshKey: "true"})
}
