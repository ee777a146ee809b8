package raftstore_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/testenv/powerloss"
)

// A poweredCluster is a cluster whose members each have a disk that can lose power.
type poweredCluster struct {
	*cluster
	disks []*powerloss.Disk
}

func newPoweredCluster(t *testing.T, size int, snapshotEvery uint64) *poweredCluster {
	c := &poweredCluster{cluster: newCluster(t, 0)}
	for range size {
		disk := powerloss.New(t)
		c.disks = append(c.disks, disk)
		c.addWith(func(n *node) { n.dir, n.every = filepath.Join(disk.Dir, "replica"), snapshotEvery })
	}
	return c
}

// losePower cuts the power of all members at once, and leaves them stopped.
func (c *poweredCluster) losePower() {
	for _, disk := range c.disks {
		disk.Cut()
	}
	for i, n := range c.nodes {
		n.close()
		c.disks[i].Restore()
	}
}

// writeUntilPowerLoss cuts the power under concurrent writers. It returns the keys of the writes that were
// acknowledged before the cut.
func (c *poweredCluster) writeUntilPowerLoss(prefix string) (keys []string) {
	const writers, writes = 4, 60
	ctx, cancel := context.WithCancel(c.ctx())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	acknowledged := make(chan string, writes)
	for w := range writers {
		store := c.nodes[w%len(c.nodes)].store
		wg.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("user.%s.%d.%d", prefix, w, i)
				if _, err := store.Propose(ctx, command(c.t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{key: "1"}})); err != nil {
					return
				}
				select {
				case acknowledged <- key:
				case <-ctx.Done():
				}
			}
		})
	}
	for len(keys) < writes || len(acknowledged) > 0 {
		select {
		case key := <-acknowledged:
			keys = append(keys, key)
		case <-ctx.Done():
			c.t.Fatalf("only %d writes were acknowledged", len(keys))
		}
	}
	c.losePower()
	return keys
}

// missing returns the keys that a linearizable read on n does not find.
func (c *poweredCluster) missing(n *node, keys []string) []string {
	view, err := n.store.Read(c.ctx())
	must(c.t, err)
	config := view.Config()
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return config[key] != "" })
}

func TestAcknowledgedWritesSurvivePowerLoss(t *testing.T) {
	for name, tt := range map[string]struct {
		size          int
		snapshotEvery uint64
	}{
		"one member":                    {1, 0},
		"one member, with snapshots":    {1, 10},
		"three members":                 {3, 0},
		"three members, with snapshots": {3, 10},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPoweredCluster(t, tt.size, tt.snapshotEvery)
			var keys []string
			for round := range 3 {
				keys = append(keys, c.writeUntilPowerLoss(fmt.Sprint(round))...)
				// Any majority must have all writes. Each round restarts a different one first.
				nodes := slices.Concat(c.nodes[round%tt.size:], c.nodes[:round%tt.size])
				for i, n := range nodes {
					must(t, n.open(false, false))
					if i < tt.size/2 {
						continue
					}
					if lost := c.missing(n, keys); len(lost) > 0 {
						t.Fatalf("round %d: %s lacks %d of %d acknowledged writes: %v", round, n.host, len(lost), len(keys), lost)
					}
				}
			}
		})
	}
}

// termsLost cuts the power after an election, and returns how many members have forgotten its term.
func (c *poweredCluster) termsLost() (lost int) {
	must(c.t, c.leader().store.Handover(c.ctx()))
	var terms []uint64
	for _, n := range c.nodes {
		c.get(n, "user.x") // n follows the new leader
		terms = append(terms, n.store.Term())
	}
	c.losePower()
	for i, n := range c.nodes {
		if term, err := raftstore.StoredTerm(n.dir); err != nil || term < terms[i] {
			c.t.Logf("%s was in term %d, and has stored term %d: %v", n.host, terms[i], term, err)
			lost++
		}
	}
	return lost
}

func TestTermSurvivesPowerLoss(t *testing.T) {
	if lost := newPoweredCluster(t, 3, 0).termsLost(); lost > 0 {
		t.Errorf("%d members have forgotten their term", lost)
	}
}

// This is the negative control of the tests above: without the syncs of raft.db, their checks must fail.
func TestPowerLossTestsDetectAMissingSync(t *testing.T) {
	for name, detects := range map[string]func(*poweredCluster) bool{
		"writes": func(c *poweredCluster) bool {
			keys := c.writeUntilPowerLoss("x")
			for _, n := range c.nodes {
				err := n.open(false, false)
				if errors.Is(err, api.StoreDamaged) {
					return true
				}
				must(c.t, err)
			}
			lost := c.missing(c.nodes[0], keys)
			c.t.Logf("%d of %d acknowledged writes were lost", len(lost), len(keys))
			return len(lost) > 0
		},
		"term": func(c *poweredCluster) bool { return c.termsLost() > 0 },
	} {
		t.Run(name, func(t *testing.T) {
			for range 3 { // another process may call sync(2) just before the cut
				c := newPoweredCluster(t, 3, 0)
				for _, n := range c.nodes {
					must(t, n.store.DisableSync())
				}
				if detects(c) {
					return
				}
			}
			t.Error("nothing was lost without syncs")
		})
	}
}
