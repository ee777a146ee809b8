package api

import (
	"cmp"
	"context"
	"io"
	"math"
	"net/http"
	"net/netip"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/shared/duplex"
	"incusd/internal/state"
)

// MaxPortForwards limits the connections of a project's restricted clients. Each one that another member relays also takes one of
// that member's connections to this one, which the cluster needs.
const MaxPortForwards = 128

// portForwardPost connects the client to a TCP port inside an instance: POST /1.0/instances/NAME/port-forward.
func (s *Server) portForwardPost(c *call, _ *raftstore.View, i *state.Instance, post api.InstancePortForwardPost) (reply, error) {
	address, err := netip.ParseAddr(cmp.Or(post.Address, "127.0.0.1"))
	if err != nil || address.Zone() != "" {
		return reply{}, api.Errorf(api.BadRequest, "Invalid address %.80q", post.Address).WithHint("use an IP address without a zone")
	}
	if post.Port < 1 || post.Port > math.MaxUint16 {
		return reply{}, api.Errorf(api.BadRequest, "Invalid port %d", post.Port).WithHint("use a port from 1 to 65535")
	}
	share := s.limits.portForwards.Share(i.Project)
	dial := func(ctx context.Context) (io.ReadWriteCloser, error) {
		if c.caller.kind == RestrictedClient && !share.TryAdd(1) {
			return nil, api.Errorf(api.TooMany, "Project %q has %d forwarded connections on this member", i.Project, MaxPortForwards).
				WithHint("close some of them, or publish the port with incus network forward")
		}
		return s.cfg.Instances.Exec.Dial(ctx, i, netip.AddrPortFrom(address.Unmap(), uint16(post.Port)))
	}
	rep, err := s.upgrade(c, "tcp", dial, duplex.Relay)
	if err != nil {
		return reply{}, err
	}
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		defer share.Release()
		rep.serve(w, r)
	}}, nil
}
