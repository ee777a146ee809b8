package raftstore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore/raftguard"
	"incusd/internal/state"
)

// A Store is one open local database. All its methods may be called concurrently.
type Store struct {
	cfg       Config
	ctx       context.Context
	cancel    context.CancelFunc
	closed    chan struct{}
	closeOnce sync.Once
	failure   chan error
	failed    atomic.Pointer[error] // the error that was sent to failure
	opened    atomic.Bool           // set once Raft runs
	// spawnMu ensures that wg does not grow once shutdown waits for it.
	spawnMu  sync.Mutex
	stopping bool
	wg       sync.WaitGroup

	disk      *disk
	log       *failStopLog
	ahead     *aheadLog
	logs      *logCache // ahead, behind the cache
	reserve   *reserve
	fsm       *fsm
	transport *transport
	raft      *raft.Raft
	clients   clients
	conns     conns
	// writing counts the writes to the log, the term and the vote that are in progress.
	writing atomic.Int32
	// election is the time.Duration that the cluster state asks for as the election timeout; see timing.
	election atomic.Int64
	// handshakes has a lock per address; see openInTurn.
	handshakes lock.Mutex
	// slowHandshakes has the addresses whose last handshake took Timing.Call or longer.
	slowHandshakes sync.Map
	// caughtUp is set once the tables have an entry of the current leader. From then on the tables alone say who is a
	// member.
	caughtUp   atomic.Bool
	catchingUp atomic.Bool // set while catchUpOnce runs
	leadership leadership
	watchdog   watchdog

	commits      knownCommits
	hints        peerHints
	overrides    addressOverrides
	reachability reachability
	removal      removal
	splitBrain   splitBrain
	silence      silence
	builds       lock.Map[peerBuild] // by member ID; a member names its build when this one connects to it
	pauses       recentTimes
	roundTrips   roundTrips
	outcomes     writeOutcomes
	copies       copies
	// process identifies this run among the copies of a member.
	process int64

	// fenceReason is why this member is fenced; nil if it is not.
	fenceReason atomic.Pointer[api.Error]
	// confirming is set while a fenced member is asked whether it is of a later ancestry.
	confirming atomic.Bool
	// raftOnce ensures that Raft is stopped once only, and raftDone waits for its end.
	raftOnce sync.Once
	raftDone raft.Future

	proposals chan *proposal
	queued    atomic.Bool // set while batchProposals has taken a proposal for the next entry
	locks     lock.Mutex  // see lockAppend
	// Each change that this leader takes holds writes for reading. If held is set, it is the reason to refuse all
	// changes.
	writes    sync.RWMutex
	held      *api.Error
	roundMu   sync.Mutex
	nextRound *readRound
	roundRuns bool
	noticeMu  sync.Mutex
	notices   map[string]*notice
}

// Open opens the local database in cfg.Dir and starts Raft. It does not wait for a quorum:
// Local answers at once, from what was known to be committed. It fails with
// api.StoreDamaged, api.StoreTooNew or api.DiskFull and then has changed nothing.
func Open(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	d, err := openDisk(&cfg)
	if err != nil {
		return nil, err
	}
	s := newStore(cfg, d)
	if err := s.start(); err != nil {
		s.shutdown()
		return nil, err
	}
	return s, nil
}

func newStore(cfg Config, d *disk) *Store {
	s := &Store{
		cfg:       cfg,
		closed:    make(chan struct{}),
		failure:   make(chan error, 1),
		disk:      d,
		proposals: make(chan *proposal, 1024),
		notices:   make(map[string]*notice),
		process:   time.Now().UnixNano(),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.leadership.changed = make(chan struct{})
	s.leadership.lost = time.Now()
	s.removal.known = make(chan struct{})
	s.overrides.configured = maps.Clone(cfg.Moved)
	s.fsm = newFSM(s)
	s.reserve = newReserve(d.db, cfg.Reserve)
	s.reserve.replenish(0)
	d.snapshots.diskFull = s.reserve.full
	var logs raft.LogStore = d.db
	if cfg.WrapLog != nil {
		logs = cfg.WrapLog(logs)
	}
	s.log = &failStopLog{
		LogStore: persistentLog{logs, s.persist}, fail: s.fail, mayDelete: s.mayDelete, epoch: time.Now(), wrote: cfg.OnWrite,
	}
	s.ahead = &aheadLog{LogStore: s.log, leads: s.IsLeader, spawn: s.spawn, closed: s.closed}
	s.logs = &logCache{LogStore: s.ahead}
	s.transport = newTransport(s)
	return s
}

func (s *Store) start() error {
	if err := s.replay(); err != nil {
		return err
	}
	if _, err := s.dropSuperseded(); err != nil { // a crash may have followed the receipt of a snapshot
		return err
	}
	if err := s.reclaimSpace(); err != nil {
		return err
	}
	s.learnRemoval(s.cfg.Removed)
	s.election.Store(int64(electionOf(s.fsm.state.View())))
	logs := &trailingLog{
		LogStore: s.logs, entries: max(s.cfg.SnapshotEvery/2, 1), snapshots: s.disk.snapshots,
		short: &s.reserve.short,
	}
	stable := &raftguard.VoteOrder{StableStore: &failStopStable{StableStore: persistentStable{s.disk.db, s.persistTerm}, fail: s.fail}}
	conf, notify := s.raftConfig()
	err := s.runIsolated(func() (err error) {
		if s.cfg.Create && s.cfg.Bootstrap {
			if err := s.bootstrap(conf, logs, stable); err != nil {
				return err
			}
		}
		if s.raft, err = raft.NewRaft(conf, s.fsm, logs, stable, s.disk.snapshots, s.transport); err != nil {
			return logError(s.cfg.Dir, err)
		}
		s.opened.Store(true)
		return nil
	})
	if err != nil {
		return err
	}
	if s.cfg.FenceReason != nil {
		s.Fence(s.cfg.FenceReason)
	}
	s.wg.Go(s.transport.pump)
	s.wg.Go(s.watchLeader)
	s.wg.Go(s.watchPeers)
	s.wg.Go(s.watchNames)
	s.wg.Go(s.watchReachability)
	s.wg.Go(func() { s.watchOwnLeadership(notify) })
	s.wg.Go(s.batchProposals)
	s.wg.Go(s.saveHints)
	s.wg.Go(s.compact)
	s.wg.Go(s.watchPauses)
	s.wg.Go(s.watchSpace)
	if s.cfg.FenceReason != nil {
		return nil
	}
	if err := s.electAlone(); err != nil {
		return err
	}
	s.wg.Go(s.watchTimeouts)
	return nil
}

// runIsolated runs f in a goroutine of its own, because Raft's write of a term or vote ends the goroutine if it fails.
// runIsolated then fails with the reason of the failed write, and also when f could not write the log.
func (s *Store) runIsolated(f func() error) error {
	done := make(chan error, 1)
	go func() {
		err := errStopped
		defer func() { done <- err }()
		err = f()
	}()
	err := <-done
	if reason := s.failed.Load(); err != nil && reason != nil {
		return *reason
	}
	return err
}

// guard returns this member as the guards against the faults of hashicorp/raft see it.
func (s *Store) guard() raftguard.Member {
	return raftguard.Member{ID: s.cfg.ID, Raft: s.raft, Log: s.logs, Snapshot: &s.disk.snapshots.last, HasApplied: s.hasApplied}
}

// commitRepeat is how often a leader repeats what is committed. notifyPeers tells the others at once, so the
// repetition is only for notices that were lost. Each one costs both ends.
const commitRepeat = 500 * time.Millisecond

func (s *Store) raftConfig() (*raft.Config, <-chan bool) {
	notify := make(chan bool, 16)
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(s.cfg.ID)
	conf.HeartbeatTimeout = s.timing().Election
	conf.ElectionTimeout = s.timing().Election
	conf.LeaderLeaseTimeout = s.cfg.Timing.Election
	conf.CommitTimeout = commitRepeat
	conf.SnapshotThreshold = s.cfg.SnapshotEvery // of entries; compact counts commands and bytes
	conf.TrailingLogs = rawTail                  // trailingLog keeps more
	conf.ShutdownOnRemove = false
	conf.NoSnapshotRestoreOnStart = true // replay has done it
	conf.NoLegacyTelemetry = true
	conf.NotifyCh = notify
	conf.Logger = newRaftLog(s.cfg.Logger)
	return conf, notify
}

// bootstrap makes the new local database a cluster of one. If it is interrupted, the next start finishes it.
func (s *Store) bootstrap(conf *raft.Config, logs raft.LogStore, stable raft.StableStore) error {
	err := raft.BootstrapCluster(conf, logs, stable, s.disk.snapshots, s.transport, raft.Configuration{
		Servers: []raft.Server{{ID: conf.LocalID, Address: raft.ServerAddress(s.cfg.ID), Suffrage: raft.Voter}},
	})
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil
	}
	return diskError("create the store", err)
}

// replay fills the tables from the newest snapshot, and from the log up to the commit hint. Raft itself considers
// nothing committed until a leader says so. Without replay, a member without a quorum would know neither whom to
// trust nor what to show.
func (s *Store) replay() error {
	rolledBack, err := s.disk.readRollback()
	if err != nil {
		return err
	}
	meta, rc, err := s.disk.snapshots.newest()
	if err != nil {
		return err
	}
	from := uint64(1)
	if rc != nil {
		err := s.fsm.state.Restore(rc)
		rc.Close()
		if err != nil {
			return fmt.Errorf("snapshot %s: %w", meta.ID, err)
		}
		from = meta.Index + 1
		s.fsm.restored = s.fsm.state.View().CommandVersion()
		s.fsm.applied.Store(meta.Index)
		s.transport.setServers(s.fsm.state.View().Servers())
	}
	last, err := s.disk.db.LastIndex()
	if err != nil {
		return damaged("%s: %v", logFile(s.cfg.Dir), err)
	}
	if held := rolledBack.hint(s.cfg.SyncedIndex); max(last, from-1) < held {
		return damaged("%s ends at entry %d, but previously had entry %d: it was replaced by an older copy",
			logFile(s.cfg.Dir), max(last, from-1), held)
	}
	s.fsm.silentUntil = last
	return s.replayLog(from, min(last, rolledBack.hint(s.cfg.CommitHint)))
}

func (s *Store) replayLog(from, to uint64) error {
	for i := from; i <= to; i++ {
		var l raft.Log
		if err := s.disk.db.GetLog(i, &l); err != nil {
			return damaged("entry %d in %s: %v", i, logFile(s.cfg.Dir), err)
		}
		if l.Type != raft.LogCommand && l.Type != raft.LogConfiguration {
			continue
		}
		if err, ok := s.fsm.apply(&l).(error); ok {
			return err
		}
	}
	return nil
}

// electAlone makes this member stand for election at once if it is the cluster's only voter. Raft would first wait
// for a leader that cannot exist. When the time-out is lowered, Raft looks at the clock at once.
func (s *Store) electAlone() error {
	servers := s.servers()
	voters := slices.DeleteFunc(slices.Clone(servers), func(srv state.Server) bool { return !srv.Voter })
	if len(voters) != 1 || voters[0].ID != s.cfg.ID {
		return nil
	}
	normal := s.raft.ReloadableConfig()
	raised := normal // Raft accepts no timeout below the lease
	raised.HeartbeatTimeout += time.Millisecond
	raised.ElectionTimeout = raised.HeartbeatTimeout
	if err := s.raft.ReloadConfig(raised); err != nil {
		return err
	}
	return s.raft.ReloadConfig(normal)
}

// Applied returns the index of the newest entry that the local database has applied: a command, or a change of who votes.
// That entry is committed.
func (s *Store) Applied() uint64 { return s.fsm.applied.Load() }

// saveHints saves a new commit hint every second, and right after a change of an instance or another entity, so that
// little is unknown after a restart without a quorum.
func (s *Store) saveHints() {
	if s.cfg.SaveCommitHint == nil {
		return
	}
	var saved uint64
	tick := wait.Coalesced(time.Second)
	changed, soon := s.fsm.state.View().WatchEntities(), (<-chan time.Time)(nil)
	for {
		select {
		case <-changed:
			changed = nil
			soon = time.After(5 * time.Millisecond)
			continue
		case <-soon:
			changed = s.fsm.state.View().WatchEntities()
		case <-tick:
			tick = wait.Coalesced(time.Second)
		case <-s.closed:
			s.cfg.SaveCommitHint(s.Applied())
			return
		}
		if index := s.Applied(); index != saved {
			s.cfg.SaveCommitHint(index)
			saved = index
		}
	}
}

// ID is this member's Raft server ID.
func (s *Store) ID() string { return s.cfg.ID }

// NameOf returns the name of the member with that ID, as the local database has it. It returns the ID itself if there is no
// such member, or if clustering is not enabled. It takes no lock.
func (s *Store) NameOf(id string) string {
	view := s.fsm.state.View()
	if m, ok := view.Member(id); ok && view.Cluster().Enabled {
		return m.Name
	}
	return id
}

// ClusterID is the cluster's ID.
func (s *Store) ClusterID() string { return s.cfg.ClusterID }

// Dir is the local database's directory.
func (s *Store) Dir() string { return s.cfg.Dir }

// Synced reports whether the local database has caught up with the cluster at least once since it was opened. Before that
// its tables may lack whole members.
func (s *Store) Synced() bool { return s.caughtUp.Load() }

// Failed returns a channel that gives the reason, once, when this member had to stop: the disk cannot be written,
// this version cannot apply an entry, or the reason has ErrReopen. The store must then be closed.
func (s *Store) Failed() <-chan error { return s.failure }

// fail ends this member's part in the cluster, and sends the reason to the reader of Failed.
func (s *Store) fail(err error) {
	if s.isClosed() {
		return // Close has interrupted a write
	}
	s.failed.CompareAndSwap(nil, &err)
	select {
	case s.failure <- err:
		s.cfg.Logger.Error("the replicated store has stopped", "err", err)
	default:
	}
}

// Snapshot takes a snapshot and compacts the log now. It blocks until that is done.
func (s *Store) Snapshot() error {
	err := s.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// Close stops Raft and closes the files. Calls in progress end with an error. It blocks
// for at most a few seconds.
func (s *Store) Close() error {
	return s.shutdown()
}

func (s *Store) shutdown() error {
	var err error
	s.closeOnce.Do(func() {
		var done raft.Future
		if s.raft != nil {
			done = s.stopRaft()
		}
		s.spawnMu.Lock()
		s.stopping = true
		s.spawnMu.Unlock()
		close(s.closed)
		s.cancel()
		s.conns.closeAll()
		s.clients.closeAll()
		s.transport.Close()
		var stopped error
		err = s.awaitEnd(func() {
			if done != nil {
				stopped = done.Error()
			}
			s.wg.Wait()
		})
		if err == nil {
			err = errors.Join(stopped, s.disk.close())
		}
	})
	return err
}

func (s *Store) isClosed() bool { return wait.IsClosed(s.closed) }

// stopRaft tells Raft to stop, if that was not done before. The returned future waits for Raft's end.
func (s *Store) stopRaft() raft.Future {
	s.raftOnce.Do(func() { s.raftDone = s.raft.Shutdown() })
	return s.raftDone
}

// spawn runs f in a goroutine that Close waits for. Once the store is closing it reports false, and does not run f.
func (s *Store) spawn(f func()) bool {
	s.spawnMu.Lock()
	defer s.spawnMu.Unlock()
	if s.stopping {
		return false
	}
	s.wg.Go(f)
	return true
}

// peer finds a member for a connection. The tables decide. Until they have caught up with a leader, the members known
// before the start count as well. For a member whose row is still to come, what other members said counts.
func (s *Store) peer(id string) (Peer, bool) {
	view := s.fsm.state.View()
	if m, ok := view.Member(id); ok && m.Address != "" {
		return s.overrides.apply(Peer{ID: m.ID, Address: m.Address, Fingerprint: m.Fingerprint, Former: m.Former}), true
	}
	if _, removed := view.Removed(id); removed {
		return Peer{}, false
	}
	if !s.caughtUp.Load() {
		for _, p := range s.cfg.Peers {
			if p.ID == id {
				return s.overrides.apply(p), true
			}
		}
	}
	return s.hints.get(id, s.fsm.applied.Load())
}

// peerIDs returns the IDs of all known members other than this one.
func (s *Store) peerIDs() []string {
	var ids []string
	view := s.fsm.state.View()
	for _, m := range append(view.Members(), view.Joining()...) {
		ids = append(ids, m.ID)
	}
	if !s.caughtUp.Load() {
		for _, p := range s.cfg.Peers {
			ids = append(ids, p.ID)
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id string) bool { return id == s.cfg.ID })
}

// LastIndex returns the index of the last entry in this member's log.
func (s *Store) LastIndex() uint64 { return s.raft.LastIndex() }
