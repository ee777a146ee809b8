package api

import (
	"incusd/api"
	"incusd/internal/cluster/mesh"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
)

// meshRoutes returns the routes of the WireGuard mesh.
func meshRoutes() []Route {
	return []Route{
		{"GET", "/1.0/cluster/mesh", administrators, anyMember, withView((*Server).meshGet)},
		{"POST", "/internal/cluster/mesh/invitation", administrators, provisioning, confirmed(withBody((*Server).meshInvitationPost))},
		serve(mesh.StatusEndpoint, anyMember, func(s *Server, _ *call, _ peer.None) (*api.MeshMember, error) { return s.cfg.Mesh.Status(), nil }),
		serve(mesh.DirectoryEndpoint, anyMember, func(s *Server, _ *call, _ peer.None) (mesh.Directory, error) { return s.cfg.Mesh.Directory(), nil }),
		serve(mesh.DirectEndpoint, anyMember, func(s *Server, c *call, _ peer.None) ([]api.Error, error) {
			return s.cfg.Mesh.DirectObstacles(c.Context()), nil
		}),
		serve(mesh.SwitchEndpoint, anyMember, func(s *Server, c *call, key string) (peer.None, error) {
			return peer.None{}, s.cfg.Mesh.ExpectSwitch(c.Context(), key)
		}),
		serve(mesh.PreflightEndpoint, provisioning, func(s *Server, c *call, step mesh.PreflightStep) (mesh.PreflightResult, error) {
			return s.cfg.Mesh.Try(c.Context(), step)
		}),
	}
}

// meshGet shows the links between all members: GET /1.0/cluster/mesh.
func (s *Server) meshGet(c *call, view *raftstore.View) (reply, error) {
	return ok(view, s.cfg.Mesh.Show(c.Context(), view.View)), nil
}

// meshInvitationPost connects this server to the mesh in a join token, so that its client can ask the cluster before the join:
// POST /internal/cluster/mesh/invitation.
func (s *Server) meshInvitationPost(c *call, post api.MeshInvitationPost) (reply, error) {
	token, err := api.ParseJoinToken(string(post.Token))
	if err != nil {
		return reply{}, err
	}
	addresses := []string{}
	if token.Mesh == nil {
		return reply{metadata: addresses}, nil
	}
	if err := s.cfg.Mesh.Visit(c.Context(), token.Secret, token.Mesh, post.ServerAddress); err != nil {
		return reply{}, err
	}
	_, invited := s.cfg.Mesh.Invited()
	return reply{metadata: append(addresses, invited...)}, nil
}
