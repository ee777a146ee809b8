package raftguard

import "github.com/hashicorp/raft"

// A Member is what the guards may see of one running instance of the library.
type Member struct {
	ID       string
	Raft     *raft.Raft
	Log      raft.LogStore
	Snapshot *NewestSnapshot
	// HasApplied reports whether the state machine holds the entry at index.
	HasApplied func(index uint64) bool
}

// Voters returns the IDs of the members that vote by Raft's latest configuration.
func (m Member) Voters() []string { return votersOf(m.Raft.GetConfiguration().Configuration()) }

func votersOf(conf raft.Configuration) (ids []string) {
	for _, server := range conf.Servers {
		if server.Suffrage == raft.Voter {
			ids = append(ids, string(server.ID))
		}
	}
	return ids
}

// LastTerm returns the term of the last entry that this member has, in its log or in its snapshot.
func (m Member) LastTerm() uint64 {
	snapshot := m.Snapshot.Get()
	var last raft.Log
	if index := m.Raft.LastIndex(); index > snapshot.Index && m.Log.GetLog(index, &last) == nil {
		return last.Term
	}
	return snapshot.Term
}
