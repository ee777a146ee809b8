package raftstore_test

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
)

func TestMarkedViewOutlastsLaterChangesAndMarksButNotItsLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, follower := c.leader(), c.follower()
		first, err := follower.store.Mark(c.ctx())
		must(t, err)
		want, err := follower.store.Digest(c.ctx(), first)
		must(t, err)
		must(t, c.set(leader, "user.x", "1"))
		second, err := leader.store.Mark(c.ctx())
		must(t, err)
		for index, isEqual := range map[uint64]bool{first: true, second: false} {
			got, err := leader.store.Digest(c.ctx(), index)
			if err != nil || maps.Equal(got, want) != isEqual {
				t.Errorf("index %d: %v, %v", index, got, err)
			}
		}

		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := leader.store.Digest(canceled, second); err == nil {
			t.Error("the hashing went on after its context had ended")
		}

		time.Sleep(time.Minute)
		_, err = leader.store.Digest(c.ctx(), second)
		wantReason(t, err, api.Unavailable)
	})
}
