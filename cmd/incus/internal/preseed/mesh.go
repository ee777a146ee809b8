package preseed

import (
	"cmp"
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

const (
	meshKey = "cluster.mesh"
	// directTimeout limits the first search for a member, outside the mesh.
	directTimeout = 2 * time.Second
)

// joinsMesh reports whether the join token is that of a cluster with a mesh.
func (p *Preseed) joinsMesh() bool { return p.Token != nil && p.Token.Mesh != nil }

// checkMemberMeshKeys refuses the mesh's keys of a member in the preseed of a join. Only the token can tell both sides of them.
func (p *Preseed) checkMemberMeshKeys() error {
	for _, option := range [][2]string{{"cluster.mesh_port", "--mesh-port"}, {"cluster.mesh_endpoint", "--address"}} {
		key, flag := option[0], option[1]
		if value := p.Config[key]; value != "" {
			return api.Errorf(api.ConfigInvalid, "A preseed cannot set %s; nothing was changed", key).
				WithHint("remove the key, and join with a token from: incus cluster add NAME %s %s", flag, value)
		}
	}
	return nil
}

// FindMember locates a member of the cluster in the token, for the joining server c. A member behind NAT answers only in the
// mesh, which c enters if none answers at the token's addresses.
func (p *Preseed) FindMember(ctx context.Context, a *cli.App, c *client.Client) (string, *x509.Certificate, error) {
	if !p.joinsMesh() {
		return a.FindMember(ctx, p.Token)
	}
	direct, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	if address, certificate, err := a.FindMember(direct, p.Token); err == nil {
		return address, certificate, nil
	}
	status := a.StatusLine()
	status("Connecting to the cluster's mesh")
	inMesh, noPath := c.AcceptMeshInvitation(ctx, api.MeshInvitationPost{
		Token: api.Secret(p.Cluster.ClusterToken), ServerAddress: client.CanonicalAddress(p.Cluster.ServerAddress),
	})
	status("")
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
