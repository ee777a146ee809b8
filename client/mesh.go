package client

import (
	"context"
	"net/http"

	"incusd/api"
)

// ClusterMesh returns the state of the encrypted network between the members, as each of them observes it. It fails with
// api.NotFound on a server that does not support a mesh.
func (c *Client) ClusterMesh(ctx context.Context) (*api.ClusterMesh, error) {
	return fetch[api.ClusterMesh](ctx, c, "/1.0/cluster/mesh")
}

// AcceptMeshInvitation makes a server that is about to join connect to the mesh in its join token, which may take 20 seconds. It
// returns the members' addresses in the mesh, which only that server's host can reach. The list may be empty. The server
// leaves the mesh after a minute, unless it joins.
func (c *Client) AcceptMeshInvitation(ctx context.Context, post api.MeshInvitationPost) ([]string, error) {
	reply, err := c.Query(ctx, http.MethodPost, "/internal/cluster/mesh/invitation", post, "")
	if err != nil {
		return nil, err
	}
	var addresses []string
	err = reply.Decode(&addresses)
	return addresses, err
}
