package raftguard

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

func TestTransportOffersNoPipeline(t *testing.T) {
	_, err := newLoopback(t, MaxRPCsInFlight).AppendEntriesPipeline("a", "a")
	if !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
		t.Errorf("a pipeline was opened, or failed with: %v", err)
	}
}
