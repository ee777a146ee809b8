package rollouts_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/testenv/poll"
	"incusd/internal/testenv/seeds"
)

// TestDoctorPredictsTheLossOfAMember compares the prediction for a member with the effect of a power cut. The room for its
// containers is compared with an evacuation before that, because no container without a replica leaves a dead member.
//
//	DRILL_SEEDS=7 CLUSTERTEST_LOG=1 go test ./internal/clustertest/rollouts -run PredictsTheLoss -v
func TestDoctorPredictsTheLossOfAMember(t *testing.T) {
	for _, seed := range seeds.FromEnv(t, "DRILL_SEEDS", "1-3") {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 0))
			withCluster(t, pick(random, []int{2, 2, 3, 3, 3, 4, 5}), func(c *cluster) {
				d := &drill{cluster: c, random: random, workers: c.all(), ids: map[string]string{}}
				d.victim = pick(random, d.workers)
				d.populate()
				d.checkRoom()
				d.weaken()
				d.checkLoss()
			})
		})
	}
}

// A drill is a random cluster that loses the member victim.
type drill struct {
	*cluster
	random *rand.Rand
	// workers are the members other than a witness.
	workers []*host
	victim  *host
	// ids has the containers by name.
	ids map[string]string
}

func (d *drill) populate() {
	if len(d.workers) < 5 && d.random.IntN(len(d.workers)+1) < 2 {
		d.addWitness()
	}
	if len(d.all()) == 5 && d.random.IntN(2) == 0 {
		d.must(fixture.SetConfig(d.Leader(), "cluster.max_voters", "5"))
	}
	fixture.RequireRolesSettled(d.t, d.Cluster)
	kinds := [][]string{nil, {state.ReplicationInterval, "1m"}, protected(), protected(), protected()}
	if len(d.all()) < 3 {
		kinds = kinds[:2]
	}
	for n := range 2 + d.random.IntN(3) {
		owner, name := d.victim, fmt.Sprint("c", n)
		if n%2 == 1 {
			owner = pick(d.random, d.workers)
		}
		d.ids[name] = d.launch(name, owner.Host, pick(d.random, kinds)...)
	}
	d.awaitReplicas()
}

func (d *drill) awaitReplicas() {
	d.Eventually("the replicas are ready", func() error {
		for _, r := range d.newest().Replications() {
			if _, isComplete := r.Age(time.Now()); !isComplete || r.NextHolder != "" {
				return fmt.Errorf("a replica is %+v", r)
			}
			if err := d.checkProtected(r.Instance); err != nil && r.Protection.Auto && !strings.Contains(err.Error(), "lacks the memory") {
				return err
			}
		}
		return nil
	})
}

func (d *drill) predict() api.MemberLoss {
	var diagnosis api.Diagnosis
	d.must(pick(d.random, d.Running()).Do(d.Context(), "GET", "/internal/cluster/doctor?losses=true", nil, &diagnosis))
	loss, ok := collect.Find(diagnosis.Losses, func(l api.MemberLoss) bool { return l.Member == d.victim.Host })
	if !ok {
		d.t.Fatalf("there is no prediction for %s: %+v", d.victim.Host, diagnosis.Losses)
	}
	return loss
}

// locations returns the members on which each container runs, and is not frozen.
func (d *drill) locations() map[string]string {
	found := map[string]string{}
	for name, id := range d.ids {
		for _, h := range d.workers {
			if now, _ := h.Containers.State(id); now.Status == api.Running {
				found[name] += h.Host
			}
		}
	}
	return found
}

func (d *drill) checkRoom() {
	if d.random.IntN(3) > 0 {
		if loss := d.predict(); len(loss.NoRoom) > 0 || loss.RoomUnknown != "" {
			d.t.Errorf("the memory has no limit, and the prediction is %+v", loss)
		}
		return
	}
	for _, h := range d.workers {
		if h != d.victim {
			h.Hardware.SetFree(pick(d.random, []uint64{1 << 10, 1 << 10, 600 << 10}), 1<<40) // a container uses 512 KiB
		}
	}
	d.Advance(3 * time.Second) // the measurements of the launches expire
	loss := d.predict()
	d.must(fixture.ChangeMemberState(d.Leader(), d.victim.Host, "evacuate"))
	running := d.locations()
	stopped := slices.DeleteFunc(slices.Sorted(maps.Keys(d.ids)), func(name string) bool { return running[name] != "" })
	d.t.Logf("no room for %v", stopped)
	if fmt.Sprint(stopped) != fmt.Sprint(loss.NoRoom) || loss.RoomUnknown != "" {
		d.t.Errorf("the evacuation has stopped %v, and the prediction is %+v", stopped, loss)
	}
	d.must(fixture.ChangeMemberState(d.Leader(), d.victim.Host, "restore"))
	fixture.RequireRolesSettled(d.t, d.Cluster)
	d.awaitReplicas()
	d.Advance(4 * time.Second) // each holder checks its memory again
}

// weaken may cut the power of another member, and waits until the cluster has dealt with that.
func (d *drill) weaken() {
	dead := pick(d.random, d.all())
	if dead == d.victim || len(d.all()) < 3 || d.random.IntN(2) == 0 {
		return
	}
	fixture.ShortenOfflineThreshold(d.t, d.Leader())
	dead.cutPower()
	d.Advance(pick(d.random, []time.Duration{25 * time.Second, 50 * time.Second})) // its replicas are replaced in between
}

func (d *drill) checkLoss() {
	d.Eventually("no round freezes a container", func() error { return fixture.CheckEqual(len(fixture.FrozenOn(d.victim.Server)), 0) })
	loss, want := d.predict(), d.locations()
	d.t.Logf("%d of %d members run; quorum %t, fail over %v, stay down %v",
		len(d.Running()), len(d.all()), loss.KeepsQuorum, loss.FailOver, loss.StayDown)
	for _, i := range loss.FailOver {
		want[i.Name] = i.Target
	}
	for _, i := range loss.StayDown {
		delete(want, i.Name)
	}
	d.victim.cutPower()
	d.Advance(lease.DefaultTimeout.Wait() + 15*time.Second) // for an election, and a takeover or the expiry of a lease
	if got := d.locations(); !maps.Equal(got, want) {
		d.t.Errorf("the containers run on %v, want %v; the prediction was %+v", got, want, loss)
	}
	err := poll.Every(time.Second, 3*time.Second, func() error {
		ctx, cancel := context.WithTimeout(d.ctx, time.Second)
		defer cancel()
		return d.Running()[0].Do(ctx, "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{"user.after": "1"}}, nil)
	})
	if (err == nil) != loss.KeepsQuorum {
		d.t.Errorf("a write has returned %v, and the prediction was %+v", err, loss)
	}
}
