package resolve

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"strings"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
)

// A MeshPath is a member's second address, in the cluster's mesh.
type MeshPath struct {
	Address netip.AddrPort `json:"address"`
	// HasDirect says that the member's cluster address is known to work too. That address then always has the lead.
	HasDirect bool `json:"has_direct,omitempty"`
}

// SetMeshPaths replaces the members' paths, which are by member ID.
func (c *Cache) SetMeshPaths(paths map[string]MeshPath) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range paths {
		collect.Entry(&c.entries, id)
	}
	for key, e := range c.entries {
		if e.Mesh != paths[key] {
			e.Mesh = paths[key]
			wait.Notify(c.changed)
		}
	}
}

func (c *Cache) meshPath(id string) (path MeshPath, hasWon bool) {
	if c == nil {
		return path, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.entries[id]; ok {
		return e.Mesh, e.MeshHasWon
	}
	return path, false
}

// ConnectMember is Connect for the member with that ID. If the member has a path in the mesh, both are tried, the last winner
// first. Only open can tell that the cluster address leads to the member, because two sites may use the same private addresses.
func ConnectMember[C io.Closer](ctx context.Context, c *Cache, id, address string, open OpenFunc[C]) (C, error) {
	path, hasWon := c.meshPath(id)
	if !path.Address.IsValid() {
		return Connect(ctx, c, address, open)
	}
	direct, mesh := netip.IPv6Unspecified(), path.Address.Addr() // the race knows its attempts by their IP addresses
	r := newRace(ctx, path.Address.String(), func(ctx context.Context, at string) (C, error) {
		if at == path.Address.String() {
			return open(ctx, at)
		}
		return Connect(ctx, c, address, open)
	})
	defer r.stop()
	if hasWon && !path.HasDirect {
		r.try(mesh, direct)
	} else {
		r.try(direct, mesh)
	}
	result := r.finish()
	if r.won {
		c.update(id, func(e *entry) { e.MeshHasWon = result.ip == mesh })
	}
	return result.conn, result.err
}

// StaysOnMesh reports whether only the mesh leads to the member with that ID, and still would if its cluster address were address.
// Another port would also move its end of the mesh.
func (c *Cache) StaysOnMesh(id, address string) bool {
	path, _ := c.meshPath(id)
	return path.Address.IsValid() && !path.HasDirect && strings.HasSuffix(address, fmt.Sprint(":", path.Address.Port()))
}
