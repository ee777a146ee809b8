package raftstore

import (
	"bufio"
	"bytes"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"incusd/api"
)

// Answer returns the endpoint's answer to the opening message of a caller that has shown cert, and whether the caller
// is admitted. It fails if the message cannot be read.
func (e *Endpoint) Answer(message []byte, cert *x509.Certificate) (admitted bool, refusal *api.Error, ancestry Ancestry, err error) {
	var h hello
	if err := readMessage(bufio.NewReaderSize(bytes.NewReader(message), maxHello), &h); err != nil {
		return false, nil, Ancestry{}, err
	}
	s, answer := e.welcome(h, []*x509.Certificate{cert})
	return s != nil && answer.Error == nil, answer.Error, answer.Ancestry, nil
}

// Track registers an open connection, as the store does with its own.
func (s *Store) Track(c net.Conn, peer string) net.Conn { return s.track(c, peer) }

// BeginDemotion begins to take a member's vote away. Unlike Demote it does not first ask the remaining voters, and it
// does not wait for the outcome. A leader does the same if its voters die right after it has asked them.
func (s *Store) BeginDemotion(id string) { s.raft.DemoteVoter(raft.ServerID(id), 0, 0) }

// BeginRemoval is to Remove what BeginDemotion is to Demote.
func (s *Store) BeginRemoval(id string) { s.raft.RemoveServer(raft.ServerID(id), 0, 0) }

// RequestVote reports whether the member id gives this member its vote in a term, for the log that logOf has.
func (s *Store) RequestVote(t testing.TB, id string, term uint64, logOf *Store) bool {
	t.Helper()
	var last raft.Log
	if err := logOf.ahead.GetLog(logOf.raft.LastIndex(), &last); err != nil {
		t.Fatal(err)
	}
	request := raft.RequestVoteRequest{RPCHeader: rpcHeader(s.cfg.ID), Term: term, LastLogIndex: last.Index, LastLogTerm: last.Term}
	var response raft.RequestVoteResponse
	if err := s.transport.RequestVote(raft.ServerID(id), raft.ServerAddress(id), &request, &response); err != nil {
		t.Fatal(err)
	}
	return response.Granted
}

// PacesHeartbeats reports whether this member sends the member id heartbeats at the lower rate for non-voters.
func (s *Store) PacesHeartbeats(id string) bool {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	return s.transport.contact(id).nonVoter
}

// CommitRepeat is how often a leader repeats what is committed.
const CommitRepeat = commitRepeat

// RaftCommit returns the index up to which Raft considers the log committed.
func (s *Store) RaftCommit() uint64 { return s.raft.CommitIndex() }

// Term returns the latest term that this member knows of.
func (s *Store) Term() uint64 { return s.raft.CurrentTerm() }

// DisableSync reopens raft.db so that it is never synced.
func (s *Store) DisableSync() (err error) {
	l := s.disk.db
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.db.Close(); err != nil {
		return err
	}
	options := writeOptions()
	options.NoGrowSync = true
	l.db, err = raftboltdb.New(raftboltdb.Options{Path: l.path, BoltOptions: options, NoSync: true})
	return err
}

// StoredTerm returns the current term in the raft.db of a stopped local database.
func StoredTerm(dir string) (uint64, error) {
	d, err := openForReading(dir, newRaftLog(discard))
	if err != nil {
		return 0, err
	}
	defer d.close()
	return d.db.GetUint64(keyCurrentTerm)
}

// NoQuorumAfter returns the error of a request without a leader, after a probe round in which the members in silent did not answer.
func (s *Store) NoQuorumAfter(silent map[string]bool) error {
	s.reachability.set(silent)
	return s.noQuorum("no leader")
}

// AppendUncommitted appends an entry n times, without waiting for the commit of any.
func (s *Store) AppendUncommitted(entry []byte, n int) {
	for range n {
		s.raft.Apply(entry, 0)
	}
}

// SnapshotAndTruncate takes a snapshot, and deletes the entries that it covers, as a member does whose disk is full.
func (s *Store) SnapshotAndTruncate(t testing.TB) {
	t.Helper()
	if err := errors.Join(s.Snapshot(), s.logs.DeleteRange(1, s.snapshotIndex()-1)); err != nil {
		t.Fatal(err)
	}
}

// TermAt returns the term of an entry, if the log has it.
func (s *Store) TermAt(index uint64) (uint64, bool) {
	var entry raft.Log
	err := s.logs.GetLog(index, &entry)
	return entry.Term, err == nil
}

// SendSnapshot sends this leader's newest snapshot to a member. If midway is set, the snapshot is padded, and midway is
// called after a part of it.
func (s *Store) SendSnapshot(id string, midway func()) error {
	return s.sendSnapshot(s.transport.NetworkTransport, id, s.Term(), midway)
}

// SendSnapshotInTerm sends the newest snapshot as Raft's goroutine of that term would.
func (s *Store) SendSnapshotInTerm(id string, term uint64) error {
	return s.sendSnapshot(s.transport, id, term, nil)
}

func (s *Store) sendSnapshot(via raft.Transport, id string, term uint64, midway func()) error {
	meta, rc, err := s.disk.snapshots.newest()
	if err != nil {
		return err
	}
	defer rc.Close()
	request := raft.InstallSnapshotRequest{
		RPCHeader: rpcHeader(s.cfg.ID), SnapshotVersion: meta.Version, Term: term, LastLogIndex: meta.Index, LastLogTerm: meta.Term,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex, Size: meta.Size,
	}
	var data io.Reader = rc
	if midway != nil {
		const padding = 1 << 20
		request.Size += 2 * padding
		request.LastLogIndex += 100 // so that the member needs it
		data = io.MultiReader(rc, bytes.NewReader(make([]byte, padding)), callingReader(midway), bytes.NewReader(make([]byte, padding)))
	}
	return via.InstallSnapshot(raft.ServerID(id), raft.ServerAddress(id), &request, &raft.InstallSnapshotResponse{}, data)
}

type callingReader func()

func (f callingReader) Read([]byte) (int, error) { f(); return 0, io.EOF }

// SendTimeoutNow tells a member to campaign.
func (s *Store) SendTimeoutNow(id string) error {
	request := raft.TimeoutNowRequest{RPCHeader: rpcHeader(s.cfg.ID)}
	return s.transport.TimeoutNow(raft.ServerID(id), raft.ServerAddress(id), &request, &raft.TimeoutNowResponse{})
}

// SetVote changes the candidate of this member's last vote.
func (s *Store) SetVote(t testing.TB, id string) {
	t.Helper()
	if err := s.disk.db.Set([]byte("LastVoteCand"), []byte(id)); err != nil {
		t.Fatal(err)
	}
}

// RequestVoteAsSuccessor asks for a vote that a member gives although it has a leader.
func (s *Store) RequestVoteAsSuccessor(id string, term uint64) {
	request := raft.RequestVoteRequest{
		RPCHeader: rpcHeader(s.cfg.ID), Term: term, LastLogIndex: s.LastIndex(), LastLogTerm: s.guard().LastTerm(),
		LeadershipTransfer: true,
	}
	_ = s.transport.RequestVote(raft.ServerID(id), raft.ServerAddress(id), &request, &raft.RequestVoteResponse{})
}

// AssumeRoundTrip makes the network appear that slow to this member, for the next ten seconds.
func (s *Store) AssumeRoundTrip(took time.Duration) { s.roundTrips.add("", "test", took) }
