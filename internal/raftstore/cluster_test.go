package raftstore_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/internal/trust"
)

// node is one member of a test cluster: a store behind a listener of the test network.
type node struct {
	t          testing.TB
	c          *cluster
	host       string
	id         string
	dir        string
	pair       *trust.KeyPair
	hint       uint64
	syncedHint atomic.Uint64
	leading    atomic.Pointer[context.Context] // that of the last call of OnLeader
	peers      []raftstore.Peer
	wrap       func(raft.LogStore) raft.LogStore
	reach      func(string) error
	every      uint64
	reserve    int64
	timing     raftstore.Timing
	log        *slog.Logger // replaces the default logger

	store *raftstore.Store
	stop  func()
}

// cluster is a handful of nodes on one network.
type cluster struct {
	t     testing.TB
	net   *clustertest.Network
	id    string
	nodes []*node
	// wrapConn, if set, is applied to every connection that a node opens.
	wrapConn func(net.Conn) net.Conn
}

// lostDials is the context key of an *atomic.Int32: so many of the dials with that context get no answer.
type lostDials struct{}

func (n *node) dial(ctx context.Context, address string) (net.Conn, error) {
	if lost, ok := ctx.Value(lostDials{}).(*atomic.Int32); ok && lost.Add(-1) >= 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	conn, err := n.c.net.Dialer(n.host)(ctx, address)
	if err == nil && n.c.wrapConn != nil {
		conn = n.c.wrapConn(conn)
	}
	return conn, err
}

func (n *node) address() string { return n.host + ":8443" }

func (n *node) peer() raftstore.Peer {
	return raftstore.Peer{ID: n.id, Address: n.address(), Fingerprint: n.pair.Fingerprint()}
}

func newCluster(t testing.TB, size int) *cluster {
	t.Helper()
	c := &cluster{t: t, net: clustertest.NewNetwork(), id: uuid.NewString()}
	for range size {
		c.add()
	}
	return c
}

// add makes a node; the first bootstraps, the others join as voters.
func (c *cluster) add() *node { return c.addWith(func(*node) {}) }

// addWith adds a node. prepare may change the node before it is opened.
func (c *cluster) addWith(prepare func(*node)) *node {
	c.t.Helper()
	n := c.newNode()
	prepare(n)
	if len(c.nodes) == 1 {
		must(c.t, n.open(true, true))
		c.begin(n)
	} else {
		c.join(n)
	}
	return n
}

// newNode makes a node that is not open yet.
func (c *cluster) newNode() *node {
	c.t.Helper()
	pair, err := trust.Generate(trust.Server)
	must(c.t, err)
	n := &node{t: c.t, c: c, host: fmt.Sprintf("m%d", len(c.nodes)+1), id: uuid.NewString(), pair: pair, dir: filepath.Join(c.t.TempDir(), "replica")}
	if len(c.nodes) > 0 {
		n.peers = c.peers()
	}
	c.nodes = append(c.nodes, n)
	c.t.Cleanup(n.close)
	return n
}

func (c *cluster) peers() []raftstore.Peer {
	var out []raftstore.Peer
	for _, n := range c.nodes {
		out = append(out, n.peer())
	}
	return out
}

// open starts the node's store and listener.
func (n *node) open(create, bootstrap bool) error {
	var store *raftstore.Store
	ready := make(chan struct{})
	cfg := raftstore.Config{
		ID: n.id, ClusterID: n.c.id, Dir: n.dir, Create: create, Bootstrap: bootstrap,
		Certificate:    func() *tls.Certificate { return &n.pair.TLS },
		Peers:          n.peers,
		CommitHint:     n.hint,
		SaveCommitHint: func(i uint64) { n.hint = i },
		SyncCommitHint: func(i uint64) { n.syncedHint.Store(i) },
		Dial:           n.dial,
		WrapLog:        n.wrap,
		Reach:          n.reach,
		Reserve:        n.reserve,
		SnapshotEvery:  n.every,
		Timing:         n.timing,
		OnLeader:       func(ctx context.Context) { n.leading.Store(&ctx) },
		OnReady: func(ctx context.Context, id string) error {
			<-ready
			return store.AddNonvoter(ctx, id)
		},
		Logger: cmp.Or(n.log, logger(n.t)).With("host", n.host),
	}
	var err error
	store, err = raftstore.Open(cfg)
	close(ready)
	if err != nil {
		return err
	}
	n.store = store
	ln, err := n.c.net.Listen(n.address())
	if err != nil {
		store.Close()
		return err
	}
	ep := &raftstore.Endpoint{}
	ep.Attach(store)
	go serve(ln, ep, n.pair)
	n.stop = func() { ln.Close() }
	return nil
}

// serve hands connections to the endpoint, as the daemon's HTTPS server does.
func serve(ln net.Listener, ep *raftstore.Endpoint, pair *trust.KeyPair) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel() // a partitioned client never finishes its handshake
	for {
		raw, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			conn := tls.Server(raw, raftstore.ServerTLS(func() *tls.Certificate { return &pair.TLS }))
			if err := conn.HandshakeContext(ctx); err != nil {
				conn.Close()
				return
			}
			ep.Serve(conn)
		}()
	}
}

func logger(t testing.TB) *slog.Logger {
	if os.Getenv("RAFT_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// close stops the node cleanly.
func (n *node) close() {
	if n.store == nil {
		return
	}
	n.stop()
	if err := n.store.Close(); err != nil {
		n.t.Errorf("close %s: %v", n.host, err)
	}
	n.store = nil
}

// kill ends the node. The other nodes see the same as after a crash.
func (n *node) kill() {
	n.c.net.Kill(n.host)
	n.close()
}

// failure waits until the node's store has stopped itself, and returns the cause.
func (n *node) failure() error {
	n.t.Helper()
	select {
	case err := <-n.store.Failed():
		return err
	case <-time.After(time.Minute):
		n.t.Fatalf("%s has not stopped", n.host)
		return nil
	}
}

func (c *cluster) begin(n *node) {
	c.t.Helper()
	c.must(n, state.KindClusterInit, state.ClusterInit{ClusterID: c.id, Member: state.Member{
		ID: n.id, Name: "none", Certificate: string(n.pair.CertPEM), Fingerprint: n.pair.Fingerprint(), CommandVersion: state.CommandVersion,
	}})
	c.must(n, state.KindClusterEnable, state.ClusterEnable{MemberID: n.id, Name: n.host, Address: n.address(),
		Certificate: string(n.pair.CertPEM), Key: string(n.pair.KeyPEM)})
}

// join takes a new node through claim, admission and activation, and gives it a vote.
func (c *cluster) join(n *node) {
	c.t.Helper()
	c.enter(n)
	must(c.t, c.leader().store.Promote(c.ctx(), n.id))
}

// enter does the same as join, but does not give the node a vote.
func (c *cluster) enter(n *node) {
	c.t.Helper()
	c.admit(n)
	c.activate(n)
}

// activate opens a node that was admitted, and completes its join.
func (c *cluster) activate(n *node) {
	c.t.Helper()
	must(c.t, n.open(true, false))
	ctx := c.ctx()
	must(c.t, n.store.Ready(ctx))
	_, err := n.store.Read(ctx)
	must(c.t, err)
	c.must(n, state.KindMemberActivate, state.MemberActivate{ID: n.id})
}

// admit issues a token for n, claims it and admits n.
func (c *cluster) admit(n *node) {
	c.t.Helper()
	first := c.leader()
	hash := "hash-" + n.host
	c.must(first, state.KindTokenIssue, state.TokenIssue{Token: state.Token{Hash: hash, Secret: "s", Name: n.host,
		Operation: "op-" + n.host, Fingerprint: "f", Addresses: []string{first.address()}}})
	c.must(first, state.KindTokenClaim, state.TokenClaim{Hash: hash, Name: n.host, Fingerprint: n.pair.Fingerprint(), Certificate: string(n.pair.CertPEM)})
	c.must(first, state.KindMemberAdmit, state.MemberAdmit{ID: n.id, Fingerprint: n.pair.Fingerprint(), Name: n.host, Address: n.address(), CommandVersion: state.CommandVersion})
}

// leader waits until a node leads and can prove it by a read.
func (c *cluster) leader() *node {
	c.t.Helper()
	var leader *node
	err := poll.Until(time.Minute, poll.True(func() bool {
		for _, leader = range c.nodes {
			if leader.store != nil && leader.store.IsLeader() {
				if _, err := leader.store.Read(c.ctx()); err == nil {
					return true
				}
			}
		}
		return false
	}))
	if err == nil {
		return leader
	}
	for _, n := range c.nodes {
		if n.store != nil {
			c.t.Logf("%s (%s) is in term %d, has applied %d and knows %+v", n.host, n.id, n.store.Term(), n.store.Applied(), n.store.Servers())
		}
	}
	c.t.Fatal("no leader was elected")
	return nil
}

func (c *cluster) follower() *node {
	l := c.leader()
	for _, n := range c.nodes {
		if n.store != nil && n != l {
			return n
		}
	}
	c.t.Fatal("no follower")
	return nil
}

func (c *cluster) ctx() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
	c.t.Cleanup(cancel)
	return ctx
}

func command(t testing.TB, kind string, body any) state.Command {
	t.Helper()
	cmd, err := state.NewCommand(kind, uuid.NewString(), time.Now(), nil, body)
	must(t, err)
	return cmd
}

func (c *cluster) must(n *node, kind string, body any) {
	c.t.Helper()
	_, err := n.store.Propose(c.ctx(), command(c.t, kind, body))
	must(c.t, err)
}

func (c *cluster) set(n *node, key, value string) error {
	_, err := n.store.Propose(c.ctx(), command(c.t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{key: value}}))
	return err
}

func (c *cluster) get(n *node, key string) string {
	c.t.Helper()
	v, err := n.store.Read(c.ctx())
	must(c.t, err)
	return v.Config()[key]
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantReason(t testing.TB, err error, reason api.Reason) {
	t.Helper()
	if !errors.Is(err, reason) {
		t.Fatalf("got error %v, want reason %s", err, reason)
	}
}
