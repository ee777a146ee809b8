package raftguard

import (
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// plainAndGuarded runs a scenario, which reports whether the fault has occurred, without the guard and with it.
func plainAndGuarded(t *testing.T, scenario func(t *testing.T, guarded bool) (faulty bool)) {
	t.Run("plain", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			if !scenario(t, false) {
				t.Error("the library does not show the fault; check whether the guard is needless")
			}
		})
	})
	t.Run("guarded", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			if scenario(t, true) {
				t.Error("the fault occurs despite the guard")
			}
		})
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var errUnreachable = errors.New("unreachable")

// A node is the member "a", which runs the library in memory. The test plays the voters "b" and "c", and the non-voter "n".
type node struct {
	Member
	t         *testing.T
	stable    raft.StableStore
	snapshots raft.SnapshotStore
	network   raft.Transport
	fsm       register
	rpcs      chan raft.RPC
	started   atomic.Bool // orders the assignment of Raft before the calls of onAppend
	// onAppend, if set, sees each request to a peer. The peer accepts the request unless onAppend fails.
	onAppend func(peer string, req *raft.AppendEntriesRequest) error
}

func configuration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"}, {ID: "n", Address: "n", Suffrage: raft.Nonvoter},
	}}
}

// newNode returns a node that is not started. Its log has the configuration as entry 1, of term 1.
func newNode(t *testing.T) *node {
	store := raft.NewInmemStore()
	n := &node{t: t, stable: store, rpcs: make(chan raft.RPC)}
	n.Member = Member{ID: "a", Log: store, Snapshot: new(NewestSnapshot)}
	n.HasApplied = func(index uint64) bool { return n.Raft.AppliedIndex() >= index }
	n.snapshots = trackedSnapshots{raft.NewInmemSnapshotStore(), n.Snapshot}
	_, n.network = raft.NewInmemTransport("a")
	must(t, raft.BootstrapCluster(config(), store, store, n.snapshots, n.network, configuration()))
	return n
}

func config() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID, conf.LogOutput, conf.PreVoteDisabled = "a", io.Discard, true
	return conf
}

func (n *node) start() *node {
	r, err := raft.NewRaft(config(), &n.fsm, n.Log, n.stable, n.snapshots, peers{n.network, n})
	must(n.t, err)
	n.Raft = r
	n.started.Store(true)
	n.t.Cleanup(func() { must(n.t, r.Shutdown().Error()) })
	return n
}

// lead starts the node, and waits until it has committed entry 2 as the leader of term 2.
func (n *node) lead() {
	<-n.start().Raft.LeaderCh()
	time.Sleep(time.Second)
}

// receive passes a request to Raft's main goroutine, and returns the response once Raft is idle.
func (n *node) receive(request any, data io.Reader) raft.RPCResponse {
	responses := make(chan raft.RPCResponse, 1)
	n.rpcs <- raft.RPC{Command: request, Reader: data, RespChan: responses}
	defer synctest.Wait()
	return <-responses
}

func (n *node) accepts(req *raft.AppendEntriesRequest) bool {
	return n.receive(req, nil).Response.(*raft.AppendEntriesResponse).Success
}

func (n *node) grants(req *raft.RequestVoteRequest) bool {
	return n.receive(req, nil).Response.(*raft.RequestVoteResponse).Granted
}

// follow makes the node accept the entries 2 to last of term 1 from "b", and apply those up to commit.
func (n *node) follow(last, commit uint64) {
	req := appendRequest(1, 1, 1, entries(2, last, 1))
	req.LeaderCommitIndex = commit
	if !n.accepts(req) {
		n.t.Fatal("the entries were rejected")
	}
}

// install makes the node install a snapshot from "b".
func (n *node) install(index, term uint64) {
	must(n.t, n.receive(snapshotRequest(index, term), strings.NewReader("")).Error)
}

func header(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

// appendRequest returns a request from "b", whose entries are of its term.
func appendRequest(term, prevIndex, prevTerm uint64, logs []*raft.Log) *raft.AppendEntriesRequest {
	for _, l := range logs {
		l.Term = term
	}
	return &raft.AppendEntriesRequest{
		RPCHeader: header("b"), Term: term, PrevLogEntry: prevIndex, PrevLogTerm: prevTerm, Entries: logs,
	}
}

// snapshotRequest returns the request for an empty snapshot from "b".
func snapshotRequest(index, term uint64) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader: header("b"), SnapshotVersion: 1, Term: term, LastLogIndex: index, LastLogTerm: term,
		Configuration: raft.EncodeConfiguration(configuration()), ConfigurationIndex: 1,
	}
}

// entries returns the entries of term 1 from one index to another, each with size bytes.
func entries(from, to uint64, size int) []*raft.Log {
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 1, Data: make([]byte, size)})
	}
	return logs
}

// peers is the transport of a node. The other members grant every vote.
type peers struct {
	raft.Transport
	node *node
}

func (p peers) Consumer() <-chan raft.RPC { return p.node.rpcs }

func (peers) RequestVote(_ raft.ServerID, _ raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	resp.Term, resp.Granted = req.Term, true
	return nil
}

func (p peers) AppendEntries(id raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	resp.Term, resp.Success = req.Term, true
	if !p.node.started.Load() || p.node.onAppend == nil {
		return nil
	}
	return p.node.onAppend(string(id), req)
}

type trackedSnapshots struct {
	raft.SnapshotStore
	newest *NewestSnapshot
}

func (s trackedSnapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64,
	transport raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, conf, confIndex, transport)
	return s.newest.Track(sink, index, term), err
}

// A register is a state machine that holds the index of the last command; 0 after a snapshot.
type register struct {
	index   atomic.Uint64
	persist func(raft.SnapshotSink) error
}

func (r *register) Apply(l *raft.Log) any                { r.index.Store(l.Index); return nil }
func (r *register) Restore(io.ReadCloser) error          { r.index.Store(0); return nil }
func (r *register) Snapshot() (raft.FSMSnapshot, error)  { return r, nil }
func (r *register) Persist(sink raft.SnapshotSink) error { return r.persist(sink) }
func (r *register) Release()                             {}
