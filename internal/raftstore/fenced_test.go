package raftstore_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// recover makes n the only voter of the cluster's next incarnation, as the offline command does. The cluster has no
// quorum.
func (c *cluster) recover(n *node) {
	c.t.Helper()
	n.close()
	old, err := raftstore.ReadCopy(n.dir)
	must(c.t, err)
	cmd := command(c.t, state.KindClusterRecover, state.ClusterRecover{
		ID: "r1", MemberID: n.id, Incarnation: old.Tables.View().Cluster().Incarnation + 1, Copy: old.Extent,
	})
	entry, err := state.EncodeEntry([]state.Command{cmd})
	must(c.t, err)
	results, _, err := old.Tables.Apply(old.Extent.Last+1, max(old.Term, 1), entry)
	must(c.t, err)
	if results[0].Err != nil {
		c.t.Fatal(results[0].Err)
	}
	old.Tables.SetServers([]state.Server{{ID: n.id, Voter: true}})
	n.dir += "-recovered"
	must(c.t, raftstore.Build(n.dir, old.Tables.View(), old.Term))
	must(c.t, n.open(false, false))
	c.leader()
}

// A recovery may leave a machine behind. With that machine's key alone nobody can fence a member, whatever ancestry
// he claims.
func TestKeyOfAFencedMemberFencesNoMember(t *testing.T) {
	c := newCluster(t, 2)
	leader := c.leader()
	fenced := c.follower()
	fenced.close()
	c.recover(leader)
	for _, claim := range []raftstore.Ancestry{
		{Incarnation: 999},
		{Incarnation: 3, Recovery: "r9"},
		{Incarnation: 3, Recovery: "r9", Before: []string{"r1"}}, // the server at the member's own address does not confirm it
	} {
		thief := raftstore.Link{ID: fenced.id, ClusterID: c.id, Ancestry: claim, Certificate: fenced.pair.TLS, Dial: c.net.Dialer("elsewhere")}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := raftstore.Survey(ctx, thief, leader.peer()); !errors.Is(err, api.MemberFenced) {
			t.Errorf("%+v was answered with %v", claim, err)
		}
		must(t, c.set(leader, "user.x", "1"))
		if why := leader.store.FenceReason(); why != nil {
			t.Errorf("fenced by %+v: %v", claim, why)
		}
	}
}
