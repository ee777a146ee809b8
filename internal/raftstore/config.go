package raftstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/resolve"
	"incusd/internal/shared/endorsement"
	"incusd/internal/state"
)

// Timing has the time limits of the store. Shorter ones make a fail-over faster, longer ones avoid needless elections
// on a busy machine.
type Timing struct {
	// Election is how long a follower waits for a message from the leader before it stands for election. The actual
	// wait is up to twice as long, by chance. Default 350 ms: a fail-over then takes some 0.6 s, and a machine whose
	// two cores are busy has no needless elections (at 100 ms it has). Less is faster and less stable. It is also the
	// leader's lease: how long it remains the leader without a response from a majority. Unless it is set, the cluster
	// state can raise it; see timeout.go.
	Election time.Duration
	// Call bounds one call to another member. A large call may take longer, as long as the other member keeps
	// receiving it. Default 2 s.
	Call time.Duration
	// DiskStall is how long one write to the log may take before a leader stops sending, so that a member with a
	// working disk takes over. A follower stops answering after three times as long, and is then replaced like a dead
	// member. Default 3 s.
	DiskStall time.Duration
	// GiveUp is how long there must have been no leader before calls stop waiting for one. Default 10 times Election:
	// if an election can succeed, it has succeeded by then.
	GiveUp time.Duration
	// StaleAfter is how long ReadOrStale waits for a leader. Default 800 ms.
	StaleAfter time.Duration
	// CatchUp is how long Propose and ReadOrOffline wait for a local database that is behind. Default 30 s.
	CatchUp time.Duration
}

func (t Timing) withDefaults() Timing {
	def := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	def(&t.Election, DefaultElection)
	def(&t.Call, 2*time.Second)
	def(&t.DiskStall, 3*time.Second)
	def(&t.GiveUp, 10*t.Election)
	def(&t.StaleAfter, 800*time.Millisecond)
	def(&t.CatchUp, 30*time.Second)
	return t
}

// heartbeatInterval is how long pace may hold back a heartbeat to a voter, from the previous one. By default it is 100 ms, which
// leaves 250 ms of the lease: enough for TCP to repeat a lost packet, which takes a little over 200 ms. The limit of a second
// keeps enough samples for Health.Answers.
func (t Timing) heartbeatInterval() time.Duration { return min(t.Election*2/7, time.Second) }

// A Peer is what must be known of another member to connect to it.
type Peer struct {
	ID, Address string
	// Fingerprint is that of the peer's own certificate. Former, if not empty, is that of the certificate that it had
	// before and may still show.
	Fingerprint, Former string
}

// shows reports whether chain belongs to the peer. The other side of the connection has already proved to own the key
// of chain. The peer may show its certificate, or a newer one that its certificate endorses: the entry with the newer
// one may not have been applied here yet.
func (p Peer) shows(chain []*x509.Certificate, now time.Time) bool {
	if p.Fingerprint == "" || len(chain) == 0 {
		return false
	}
	return endorsement.Follow(chain, p.Fingerprint, now) == nil || p.Former != "" && fingerprintOf(chain) == p.Former
}

// A Move says that a member's address From is replaced by To.
type Move struct{ From, To string }

// Config is what Open needs. ID, Dir, ClusterID, Certificate and Dial are required.
type Config struct {
	// ID is this member's Raft server ID, which is also its address within Raft.
	ID string
	// ClusterID names the cluster; connections between different clusters are refused.
	ClusterID string
	// Dir is the local database's own directory. If Create is set, Open creates it. Otherwise it must hold a local database.
	Dir    string
	Create bool
	// Bootstrap starts a cluster of one in a new local database. Without it, a new database waits
	// until a leader adds it.
	Bootstrap bool
	// Certificate returns this member's own key pair, which it shows to other members. It is called for each new
	// connection.
	Certificate func() *tls.Certificate
	// Peers are the members as last known. They are used until the local database has caught up with the cluster.
	Peers []Peer
	// Removed is set if this member is known to be removed. The store then only shows the state that it has.
	Removed *state.Removed
	// CommitHint is the index of an entry that is known to be committed. Open applies the log up to it, so that the
	// local view works before there is a quorum, and without one.
	CommitHint uint64
	// SyncedIndex, if not 0, is that of an entry that is known to have been on the disk in this directory. A log that ends
	// before it is an older copy, and Open refuses it.
	SyncedIndex uint64
	// SaveCommitHint, if set, is called with a newer hint, within a second and when the store is closed.
	SaveCommitHint func(index uint64)
	// SyncCommitHint, if set, is SaveCommitHint that returns when the hint is on disk. Propose calls it after a change of an
	// instance or a profile, so that no container is started from an older row after a power cut.
	SyncCommitHint func(index uint64)
	// Dial opens a plain connection to host:port.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Names resolves the host names of members. If it is nil, Dial does.
	Names *resolve.Cache
	// Lookup resolves a new address of another member that cannot be reached, to explain the failure. It may be nil.
	Lookup resolve.Func
	// OnEvents, if set, gets the events of each newly applied entry, in order. It must not block.
	OnEvents func([]state.Event)
	// OnReady, if set, is called on the leader when a new member says that it listens.
	OnReady func(ctx context.Context, id string) error
	// OnAnnounce, if set, is called when the member with that ID says that it is reached at address from now on. It
	// must check that by a connection of its own, unless unseen is set.
	OnAnnounce func(ctx context.Context, id, address string, unseen bool) error
	// OnTransfer, if set, is called on the leader to hand leadership to the member to. If to is "", OnTransfer
	// chooses the member. It returns the ID of the new leader.
	OnTransfer func(ctx context.Context, to string) (leader string, err error)
	// Moved has new addresses of members, by member ID. Each is used while the member's row, or Peers, still has the
	// address that it replaces, and never again after the row has had a different one.
	Moved map[string]Move
	// Incarnation is the cluster's incarnation that the local database belonged to when it was last open; 0 for a new
	// local database.
	Incarnation int
	// FenceReason, if set, is why this member is fenced; see Store.Fence.
	FenceReason *api.Error
	// OnFenced, if set, is called after this member has met one of a later incarnation of the cluster. The store is
	// already fenced by then, and reason says why.
	OnFenced func(reason *api.Error)
	// OnLeader, if set, runs while this member leads; its context ends with leadership.
	OnLeader func(ctx context.Context)
	// OnWrite and OnCommit, if set, are told how long each write to the log has taken, and each proposal of this member
	// that was committed. They must not block.
	OnWrite, OnCommit func(took time.Duration)
	// WrapLog, if set, puts another log store between Raft and its log; for tests of bad disks.
	WrapLog func(raft.LogStore) raft.LogStore
	// ApplyLag, if set, returns how long after its creation a follower applies an entry at the earliest; for tests.
	ApplyLag func() time.Duration
	// Reach, if set, is called at each named step of a write, and may make it fail or block; for tests that end a
	// member there. See the Point constants.
	Reach  func(point string) error
	Timing Timing
	// SnapshotEvery is the number of commands after which a snapshot is written and the log compacted. Default 2048.
	// A start may have to apply that many commands again, at some 50 µs each. Less makes starts faster and writes
	// snapshots more often.
	SnapshotEvery uint64
	// Reserve is how many bytes are preallocated for the log, and for the growth of each of two snapshots; see reserve.go.
	// 0 means none. More lets a follower with a full disk keep up for longer.
	Reserve int64
	// Ballast is released when a write fails for lack of space, and refilled when there is space.
	Ballast durable.Ballast
	// Now is the wall clock that commands are stamped with; default time.Now.
	Now    func() time.Time
	Logger *slog.Logger
	// Host, if set, returns the last check of this host, which the leader collects with Health. It must not block.
	Host func() *api.MemberHost

	// given is Timing without its defaults.
	given Timing
}

// These are the steps of a write at which Config.Reach is called.
const (
	// PointForward: a proposal is about to be sent to the leader.
	PointForward = "forward"
	// PointForwarded: the leader's answer has arrived at the proposer.
	PointForwarded = "forwarded"
	// PointAppend: the leader is about to append an entry.
	PointAppend = "append"
	// PointCommitted: an entry is committed and applied on the leader, and not yet answered.
	PointCommitted = "committed"
	// PointPublished: an entry is visible in a member's tables, and its applied index has not advanced yet. This
	// step can be delayed but cannot fail.
	PointPublished = "published"
)

// PointTerm is the step at which Config.Reach is called before each write of a member's term or vote.
const PointTerm = "term"

// These are the steps of a change of who votes or leads at which Config.Reach is called, on the leader.
const (
	// PointPromote: a member is about to get a vote. PointPromoted: it has it.
	PointPromote  = "promote"
	PointPromoted = "promoted"
	// PointDemote: a member is about to lose its vote. PointDemoted: it has none.
	PointDemote  = "demote"
	PointDemoted = "demoted"
	// PointTransfer: leadership is about to be handed on.
	PointTransfer = "transfer"
)

func (c *Config) validate() error {
	switch {
	case c.ID == "":
		return errors.New("raftstore: no ID")
	case c.ClusterID == "":
		return errors.New("raftstore: no cluster ID")
	case c.Dir == "":
		return errors.New("raftstore: no directory")
	case c.Dial == nil:
		return errors.New("raftstore: no dialer")
	case c.Certificate == nil:
		return errors.New("raftstore: no certificate")
	}
	c.given = c.Timing
	c.Timing = c.Timing.withDefaults()
	c.SnapshotEvery = cmp.Or(c.SnapshotEvery, 2048)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

func (c *Config) reach(point string) error {
	if c.Reach == nil {
		return nil
	}
	return c.Reach(point)
}
