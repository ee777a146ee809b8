package raftstore

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"incusd/internal/raftstore/raftguard"
	"incusd/internal/state"
)

func TestLogBehindASnapshotIsBoundedByNumberAndBytes(t *testing.T) {
	tests := []struct {
		name     string
		size     int
		snapshot extent
		first    uint64 // the log's first index after Raft wanted all but the last four entries deleted
	}{
		{"small entries", 100, extent{index: 100, bytes: 1 << 20}, 51},
		{"large ones", minLogBytes / 20, extent{index: 100, bytes: 1 << 20}, 81},
		{"large ones, as the state", minLogBytes / 20, extent{index: 100, bytes: 2 * minLogBytes}, 61},
		{"each larger than all may be", minLogBytes + 1, extent{index: 100, bytes: 1 << 20}, 97},
		{"all older than a leader's snapshot", 100, extent{index: 1000, bytes: 1 << 20}, 97},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			store := newTestLog(t, entries(1, 100, tt.size))
			snapshots := &snapshots{}
			snapshots.last.Set(raftguard.Extent{Index: tt.snapshot.index, Bytes: tt.snapshot.bytes})
			log := &trailingLog{LogStore: store, entries: 50, snapshots: snapshots}
			if err := log.DeleteRange(1, 100-rawTail); err != nil {
				t.Fatal(err)
			}
			if first, _ := store.FirstIndex(); first != tt.first {
				t.Errorf("the log begins at %d, want %d", first, tt.first)
			}
			// Entries that a leader overwrites are deleted, whatever their size.
			if err := log.DeleteRange(98, 100); err != nil {
				t.Fatal(err)
			}
			if last, _ := store.LastIndex(); last != 97 {
				t.Errorf("the log ends at %d, want 97", last)
			}
		})
	}
}

// An older snapshot is of use as long as the log continues from it.
func TestSnapshotThatTheLogDoesNotGoOnFromIsDropped(t *testing.T) {
	s, err := openSnapshots(t.TempDir(), newRaftLog(discard))
	if err != nil {
		t.Fatal(err)
	}
	for index := uint64(10); index <= 20; index += 10 {
		sink, err := s.Create(raft.SnapshotVersionMax, index, 1, raft.Configuration{}, 1, idEncoder{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := sink.Write(make([]byte, index)); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
		if got := s.last.Get(); got != (raftguard.Extent{Index: index, Term: 1, Bytes: index}) {
			t.Errorf("the newest snapshot is %+v", got)
		}
	}
	for _, tt := range []struct {
		first uint64
		want  int
	}{{0, 2}, {11, 2}, {12, 1}, {30, 1}} {
		if err := s.dropBefore(tt.first); err != nil {
			t.Fatal(err)
		}
		if got := len(s.finished()); got != tt.want {
			t.Errorf("with a log from %d on there are %d snapshots, want %d", tt.first, got, tt.want)
		}
	}
	if _, err := os.Stat(filepath.Join(s.dir, s.finished()[0], "state.bin")); err != nil {
		t.Error(err)
	}
}

// The leader's snapshot arrives while this member writes one of its own.
func TestEarlierSnapshotThatIsFinishedLastIsNotTheNewest(t *testing.T) {
	s, err := openSnapshots(t.TempDir(), newRaftLog(discard))
	if err != nil {
		t.Fatal(err)
	}
	received, err := s.Create(raft.SnapshotVersionMax, 20, 1, raft.Configuration{}, 1, idEncoder{})
	if err != nil || received.Close() != nil {
		t.Fatal("the leader's snapshot was not written:", err)
	}
	own, err := s.Create(raft.SnapshotVersionMax, 10, 1, raft.Configuration{}, 1, idEncoder{})
	if err != nil {
		t.Fatal(err)
	}
	if err := (snapshot{state.New().View()}).Persist(own); err == nil || s.newestExtent().index != 20 {
		t.Errorf("the newest snapshot is %+v, after: %v", s.newestExtent(), err)
	}
}
