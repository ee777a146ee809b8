package doctor

import (
	"context"

	"incusd/internal/base/collect"
	"incusd/internal/doctor/findings"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// DigestEndpoint calls Digest on a member, with a log index. Releases before 0.6.0 do not have it.
var DigestEndpoint = peer.Post[uint64, state.Digest]("/internal/cluster/digest")

// Digest returns the digest of this member's tables at a marked log index. It blocks for digestTimeout at most.
func (d *Doctor) Digest(ctx context.Context, index uint64) (state.Digest, error) {
	ctx, cancel := digestTimeout().Start(ctx, d.cfg.RoundTrip)
	defer cancel()
	return d.cfg.Digest(ctx, index)
}

// collectDigests returns the digests of the members at one log index, by member ID. It omits a member whose call fails, because that
// says nothing about the member's state.
func (d *Doctor) collectDigests(ctx context.Context, view *raftstore.View, members []findings.Member) map[string]state.Digest {
	ctx, cancel := digestTimeout().Start(ctx, d.cfg.RoundTrip)
	defer cancel()
	index, err := d.cfg.Mark(ctx)
	if err != nil {
		return nil
	}
	rows := collect.Map(members, func(m findings.Member) *state.Member {
		row, _ := view.Member(m.ID) // the members come from this view
		return row
	})
	own := func() (state.Digest, error) { return d.cfg.Digest(ctx, index) }
	digests := map[string]state.Digest{}
	for _, result := range DigestEndpoint.CallEach(ctx, d.cfg.Peer, rows, index, d.cfg.ID(), own) {
		if result.Err == nil {
			digests[result.Member.ID] = result.Value
		}
	}
	return digests
}
