package storage

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/host/storage/delta"
	"incusd/internal/host/storage/link"
	"incusd/internal/shared/textfmt"
)

// A transfer consists of rounds. In each, the receiver states what it has and wants in a hello, and then answers the sender's
// requests one by one. For each snapshot and then for the volume, the sender picks a base that the receiver has and sends the
// difference. The receiver builds that state in a temporary volume, and gives it its name when the sender commits it.

// Outgoing describes the sending end of a round.
type Outgoing struct {
	// Sources are captured at the same moment, and go to the Targets at the same positions.
	Sources []Source
	// Checkpoint makes the round end in a checkpoint of each Chain instead of the target volumes. Both ends must agree.
	Checkpoint bool
	// After is a number that the round's exceeds, even if neither end has a checkpoint.
	After uint64
	// Freeze suspends the writers of the sources until thaw is called. It is called at most once: for the snapshots on btrfs, ZFS
	// and thin LVM, or else for a last pass after one without it. If it is nil, a volume that is in use may arrive
	// inconsistent, and a later round corrects that.
	//
	// With Checkpoint, the freeze does not wait for the receiver; see transfer_spool.go.
	Freeze func(ctx context.Context) (thaw func(), err error)
	// Release, if set, is called when the source volumes have been captured. It is not called after an early error.
	Release func()
	// Progress, if set, gets the amount transferred once a second, and at the end.
	Progress func(string)
	Defer    Deferrer // may be nil
	// Verify, if set, has the round compare what it has sent with the sources.
	Verify *Verification
	// Idle promises that nothing writes to the sources until the round has ended.
	Idle bool
	// Retention, if set, lets other rounds of the chains run beside this one.
	Retention *Retention
	// Preemptible lets DeleteVolume of a source end the round with ErrPreempted.
	Preemptible bool
}

// ErrPreempted ends a round that was in the way of a deletion; see Outgoing.Preemptible.
var ErrPreempted = api.Errorf(api.Conflict, "The transfer was interrupted by the deletion of a volume").WithHint("try again")

// A Source is a container volume, a custom volume or a snapshot to send. A running container cannot lead the sender out of it.
type Source struct {
	Pool   Pool
	Volume Volume
	// Name appears in progress reports and errors.
	Name string
	// Snapshots are offered to the receiver, oldest first.
	Snapshots []NamedSnapshot
	// Chain is an ID that names the volume's checkpoints on both ends, which must be different pools. The caller records it, and
	// eventually calls DeleteCheckpoints on both. A single round needs none.
	Chain string
}

// Incoming describes the receiving end of a round.
type Incoming struct {
	Targets    []Target
	Checkpoint bool
	// Disposable lets a pool without atomic snapshots update the latest checkpoint in place, which a failed round then loses.
	Disposable bool
	// Untrusted is for a sender that may be hostile. It excludes ZFS streams, which the kernel would parse, device nodes and
	// images as bases, checks the layout of container volumes, and makes the volume's size the default of Target.Limit.
	Untrusted bool
	// ReadOnly is for the other end of a Scrub.
	ReadOnly bool
	// Retention, if set, lets other rounds of the chains and of the seed chains run beside this one.
	Retention *Retention
	Progress  func(string)
	Defer     Deferrer // may be nil
}

// A Target is a volume to create, with the guarantees of CreateVolume. So are its snapshots, which remain after an error.
type Target struct {
	Pool   Pool
	Volume Volume
	// Snapshots maps the IDs of the source's snapshots to their IDs here. Those that exist serve as bases, and the rest is sent.
	Snapshots map[string]string
	Chain     string
	// Seed is an optional volume in Pool with similar content, such as an outdated copy. It must not change during the round.
	Seed *Volume
	// SeedChain, if set, names another chain in Pool. Its latest checkpoint, if there is one, is the Seed.
	SeedChain string
	// Limit bounds the bytes written for each snapshot and for the volume. 0 means no limit.
	Limit int64
}

// A Round is the result of Send or Receive.
type Round struct {
	// Number is that of the checkpoint, if the round ends in one.
	Number uint64
	// Unchanged is set if the latest checkpoint was still current, so that no other was created.
	Unchanged bool
	// InPlace says that Send has read a volume itself, because no snapshot of it could be taken.
	InPlace bool
	// Bytes counts both directions.
	Bytes int64
	// Missing has the IDs of the source's snapshots that were wanted but skipped, because their data are gone.
	Missing []string
	// Verified says that Send has found every state equal to its source. It has not if a source was in use. Compared is how
	// many bytes each end has read for that.
	Verified bool
	Compared int64
}

// Refuse tells the other end of a connection why this end will not call Send or Receive, and closes the connection.
func Refuse(conn io.ReadWriteCloser, reason error) {
	_ = link.Run(context.Background(), conn, func(context.Context, *link.Conn) error { return reason })
}

// A DeltaStreamer is a Snapshotter with a native format for the difference between two snapshots. A nil base is empty.
type DeltaStreamer interface {
	Snapshotter
	// ConfinesDeltas reports whether ReceiveDelta honors its limits and is safe for a hostile stream.
	ConfinesDeltas() bool
	// BaseID identifies a snapshot as the base of a stream.
	BaseID(ctx context.Context, p Pool, v Volume) (string, error)
	// CanSendDelta reports whether the stream from base to v applies to a copy of base with this BaseID.
	CanSendDelta(ctx context.Context, p Pool, base *Volume, baseID string, v Volume) (bool, error)
	// SendDelta writes that stream. scratch is an unused name for a volume, which the Manager deletes afterwards.
	SendDelta(ctx context.Context, p Pool, base *Volume, v, scratch Volume, w io.Writer) error
	// ReceiveDelta creates the temporary volume work from base and a stream.
	ReceiveDelta(ctx context.Context, p Pool, base *Volume, work Volume, r io.Reader, limits delta.Limits) error
	// Adopt is like CloneVolume, but may consume work. received is set if ReceiveDelta has created that.
	Adopt(ctx context.Context, p Pool, work, to Volume, received bool) error
	// Unchanged reports whether a volume certainly has not changed since a snapshot was taken of it.
	Unchanged(ctx context.Context, p Pool, v, snapshot Volume) (bool, error)
}

const protocolVersion = 1

type hello struct {
	Version    int     `json:"version"`
	Checkpoint bool    `json:"checkpoint"`
	Targets    []offer `json:"targets"`
}

// An offer describes a Target. Snapshots have the sender's IDs.
type offer struct {
	// Native is the driver whose streams the receiver accepts, if any.
	Native      string       `json:"native,omitempty"`
	Block       bool         `json:"block,omitempty"`
	Wanted      []string     `json:"wanted,omitempty"`
	Present     []string     `json:"present,omitempty"`
	Checkpoints []checkpoint `json:"checkpoints,omitempty"` // by ascending round
	Seed        bool         `json:"seed,omitempty"`
	// Image is set if the pool has unpacked the volume's image; see imageBase.
	Image bool `json:"image,omitempty"`
	// Compares says that the receiver knows opCompare. One before release 0.4.0, in another cluster, does not, and is refused.
	Compares bool `json:"compares,omitempty"`
	// NoDevices is set if the receiver replaces device nodes.
	NoDevices bool `json:"no_devices,omitempty"`
}

// has reports whether the receiver had a snapshot when the round began.
func (o offer) has(snapshot string) bool {
	_, found := slices.BinarySearch(o.Present, snapshot)
	return found
}

// A stateRef names a state of a Target. The zero value is the empty state as a base, and otherwise the volume itself.
type stateRef struct {
	Snapshot   string     `json:"snapshot,omitempty"`
	Checkpoint checkpoint `json:"checkpoint,omitempty"`
	Seed       bool       `json:"seed,omitempty"`
	Image      bool       `json:"image,omitempty"`
}

// The operations of a request. The receiver answers each with a response.
const (
	opBaseID  = "lineage" // return the BaseID of Base
	opImage   = "image"   // capture the image as a base, and return its digest as the BaseID
	opIndex   = "index"   // send the index of Base
	opNative  = "native"  // start State from Base and the native stream that follows
	opBegin   = "begin"   // start State as a copy of Base; a block volume has Size
	opPatch   = "patch"   // apply the file delta that follows to the started state
	opCompare = "compare" // serve a comparison of State, which may be the started one; see package compare
	opResend  = "resend"  // expect the snapshot State, and replace the present one with it
	opCommit  = "commit"  // complete the started state
	opDone    = "done"    // end the round; without any commit, the checkpoint State is still current
)

type request struct {
	Op     string   `json:"op"`
	Target int      `json:"target"`
	Base   stateRef `json:"base,omitzero"`
	State  stateRef `json:"state,omitzero"`
	Size   int64    `json:"size,omitempty"`
	// Baseline and Slow are those of a compare.Tree.
	Baseline stateRef `json:"baseline,omitzero"`
	Slow     bool     `json:"slow,omitempty"`
	// Name is for progress reports.
	Name string `json:"name,omitempty"`
}

type response struct {
	BaseID string `json:"lineage,omitempty"`
}

// usePools is usePool for several pools, which may repeat.
func (m *Manager) usePools(ctx context.Context, pools []Pool, op func() error) error {
	if len(pools) == 0 {
		return op()
	}
	rest := slices.DeleteFunc(slices.Clone(pools), func(p Pool) bool { return p.Name == pools[0].Name })
	return m.usePool(ctx, pools[0], func(driver) error { return m.usePools(ctx, rest, op) })
}

// validateEnd checks the names of a Source or Target.
func validateEnd(v Volume, chain string, checkpoints bool) error {
	if err := v.validate(); err != nil || chain == "" && !checkpoints {
		return err
	}
	return validateChain(chain)
}

// A meter reports the progress of a round.
type meter struct {
	conn            *link.Conn
	report          func(string)
	name            string
	begun, reported time.Time
}

func (m *meter) tick(int) error {
	if time.Since(m.reported) >= time.Second {
		m.flush()
	}
	return nil
}

func (m *meter) flush() {
	m.reported = time.Now()
	if m.report != nil && m.name != "" {
		total := float64(m.conn.Bytes())
		m.report(fmt.Sprintf("%s: %s (%s/s)",
			m.name, textfmt.DecimalSize(total), textfmt.DecimalSize(total/max(time.Since(m.begun).Seconds(), 0.001))))
	}
}
