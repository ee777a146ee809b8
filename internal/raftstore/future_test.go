package raftstore

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// stuckFSM applies nothing before its channel is closed.
type stuckFSM struct {
	raft.FSM
	free chan struct{}
}

func (f stuckFSM) Apply(*raft.Log) any { return <-f.free }

// giveUpAt relies on a field of Raft's futures, which another version of Raft may not have.
func TestFutureThatRaftDoesNotAnswerEndsWithTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conf, store, fsm := raft.DefaultConfig(), raft.NewInmemStore(), stuckFSM{free: make(chan struct{})}
		conf.LocalID, conf.LogOutput = "id1", io.Discard
		address, transport := raft.NewInmemTransport("")
		r, err := raft.NewRaft(conf, fsm, store, store, raft.NewInmemSnapshotStore(), transport)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Shutdown()
		r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: address}}})
		<-r.LeaderCh()
		future, closed := r.Apply(nil, 0), make(chan struct{})
		giveUpAt(closed, future)
		close(closed)
		time.AfterFunc(time.Second, func() { close(fsm.free) })
		if err := future.Error(); !errors.Is(err, raft.ErrRaftShutdown) {
			t.Errorf("the future says %v", err)
		}
		<-fsm.free
	})
}
