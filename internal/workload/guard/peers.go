package guard

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/resolve"
	"incusd/internal/state"
)

// peers has the guard's connections to the members.
type peers struct {
	pool  *peer.Pool
	names *resolve.Cache
	own   atomic.Pointer[tls.Certificate]
	list  atomic.Pointer[[]Peer]
}

func newPeers(dial resolve.DialFunc, names *resolve.Cache) *peers {
	p := &peers{names: names}
	p.list.Store(new([]Peer))
	p.pool = peer.NewPool(peer.Config{Dial: dial, Names: names, Own: p.own.Load, Now: time.Now, IsMember: func(id string) bool {
		_, ok := p.find(id)
		return ok
	}})
	return p
}

func (p *peers) set(u Update) error {
	if own := p.own.Load(); own == nil || !slices.EqualFunc(own.Certificate, u.Chain, bytes.Equal) {
		key, err := x509.ParsePKCS8PrivateKey(u.Key)
		if err != nil {
			return fmt.Errorf("parse the server key: %w", err)
		}
		p.own.Store(&tls.Certificate{Certificate: u.Chain, PrivateKey: key})
		p.pool.Renew()
	}
	paths := map[string]resolve.MeshPath{}
	for _, m := range u.Peers {
		p.names.Suggest(m.Address, m.IP)
		if m.Mesh.IsValid() {
			paths[m.ID] = resolve.MeshPath{Address: m.Mesh}
		}
	}
	p.names.SetMeshPaths(paths)
	p.list.Store(&u.Peers)
	return nil
}

func (p *peers) find(id string) (Peer, bool) {
	return collect.Find(*p.list.Load(), func(m Peer) bool { return m.ID == id })
}

func (p *peers) readers() []string {
	readers := collect.Filter(*p.list.Load(), func(m Peer) bool { return m.Reader })
	return collect.Map(readers, func(m Peer) string { return m.ID })
}

func (p *peers) call(ctx context.Context, id string, request Renewal) (answer Answer, err error) {
	m, ok := p.find(id)
	if !ok {
		return answer, fmt.Errorf("unknown member %s", id)
	}
	row := &state.Member{ID: m.ID, Address: m.Address, Fingerprint: m.Fingerprint, Former: m.Former}
	return RenewEndpoint.Call(ctx, p.pool.To, row, request)
}
