package raftstore_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// evictRequests sets user.x to "later", with request IDs that are long enough to evict all earlier requests.
func (c *cluster) evictRequests(leader *node) error {
	const commands = 8
	for n := range commands + 1 {
		cmd := command(c.t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.x": "later"}})
		cmd.Request = fmt.Sprint(n, strings.Repeat("x", state.MaxResultBytes/commands))
		if _, err := leader.store.Propose(c.ctx(), cmd); err != nil {
			return err
		}
	}
	return nil
}

func TestCommandTakesEffectOnceAlthoughOthersEvictItsRequest(t *testing.T) {
	for _, test := range []struct {
		name, point, want string
		lost, outcome     error
	}{
		{"before the retry", raftstore.PointForwarded, "later", errors.New("the reply is lost"), api.OutcomeUnknown},
		{"before the first attempt", raftstore.PointForward, "own", nil, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var armed atomic.Pointer[node]
				c := newCluster(t, 0)
				for range 2 {
					c.addWith(func(n *node) {
						n.reach = func(point string) error {
							if point != test.point {
								return nil
							}
							leader := armed.Swap(nil)
							if leader == nil {
								return nil
							}
							if err := c.evictRequests(leader); err != nil {
								t.Error(err)
							}
							return test.lost
						}
					})
				}
				follower := c.follower()
				armed.Store(c.leader())
				err := c.set(follower, "user.x", "own")
				if got := c.get(follower, "user.x"); got != test.want || !errors.Is(err, test.outcome) {
					t.Errorf("user.x is %q, and the outcome %v", got, err)
				}
			})
		})
	}
}
