package raftguard

import (
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// A node's main goroutine reads nothing from the network, so only the fast path can change its term.
func TestHeartbeatDoesNotChangeTheTermOutsideTheMainGoroutine(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n, network := newNode(t), newLoopback(t, 0)
		n.network = network
		if guarded {
			acknowledge := func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{}, nil) }
			n.network = NoFastPath{NetworkTransport: network, Receive: acknowledge}
		}
		n.start()
		must(t, network.AppendEntries("a", "a", appendRequest(7, 0, 0, nil), &raft.AppendEntriesResponse{}))
		return n.Raft.CurrentTerm() == 7
	})
}

// newLoopback returns a network transport whose connections lead to itself, in memory.
func newLoopback(t *testing.T, maxRPCsInFlight int) *raft.NetworkTransport {
	transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: loopback(make(chan net.Conn)), MaxRPCsInFlight: maxRPCsInFlight, Logger: hclog.NewNullLogger(),
	})
	t.Cleanup(func() { must(t, transport.Close()) })
	return transport
}

type loopback chan net.Conn

func (l loopback) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	client, server := net.Pipe()
	l <- server
	return client, nil
}

func (l loopback) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l loopback) Close() error   { close(l); return nil }
func (l loopback) Addr() net.Addr { return &net.UnixAddr{Name: "a"} }
