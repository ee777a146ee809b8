package faults_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
	"incusd/internal/testenv/seeds"
)

// TestClusterRecoversFromOverlappingFaults starts a seed's faults at random times, while clients write. After the last has ended,
// every member must accept a write, and no acknowledged write may be lost. A seed does not fix the timing within the members.
//
//	LIVENESS_SEEDS=7 CLUSTERTEST_LOG=1 go test ./internal/clustertest/faults -run OverlappingFaults
func TestClusterRecoversFromOverlappingFaults(t *testing.T) {
	for _, seed := range seeds.FromEnv(t, "LIVENESS_SEEDS", "1-4") {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				s := newStorm(t, []int{3, 3, 4, 5}[seed%4])
				s.play(seed)
				s.requireRecovery()
			})
		})
	}
}

// The successor's disk stalls, the leader is evacuated, and is unplugged while it hands over.
func TestInterruptedHandoverLeavesAMemberThatCanLead(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		s := newStorm(t, 3)
		leader, successor := s.c.Servers()[0], s.c.Servers()[1]
		var faults sync.WaitGroup
		faults.Go(func() { s.stall(successor, 5*time.Second) })
		faults.Go(func() { s.evacuate(leader, 5*time.Second) })
		s.c.Advance(1500 * time.Millisecond)
		s.cut(3*time.Second, s.linksOf(leader, true, true)...)
		faults.Wait()
		s.requireRecovery()
	})
}

// A storm injects faults into a cluster. Its methods for single faults block until the fault has ended.
type storm struct {
	t     *testing.T
	c     *clustertest.Cluster
	began time.Time
	disks map[*clustertest.Server]*stallingDisk

	mu    sync.Mutex
	trace []string
	cuts  map[link]int // the number of faults that cut each link
	down  map[*clustertest.Server]bool
	// acknowledged has the keys whose writes have succeeded.
	acknowledged []string
}

// A link is one direction between two hosts.
type link struct{ from, to string }

// A stallingDisk blocks the writes of the log, the term and the vote.
type stallingDisk struct {
	stalls atomic.Int32 // the number of faults that block it
	delay  atomic.Int64 // of each write, a time.Duration
}

func (d *stallingDisk) write() {
	time.Sleep(time.Duration(d.delay.Load()))
	for d.stalls.Load() > 0 {
		time.Sleep(10 * time.Millisecond)
	}
}

func (d *stallingDisk) failpoint(point string) error {
	if point == raftstore.PointTerm {
		d.write()
	}
	return nil
}

type stallingLog struct {
	raft.LogStore
	disk *stallingDisk
}

func (l stallingLog) StoreLogs(entries []*raft.Log) error {
	l.disk.write()
	return l.LogStore.StoreLogs(entries)
}

// newStorm forms a cluster whose members compact their logs often, so that one that was away needs a snapshot.
func newStorm(t *testing.T, size int) *storm {
	s := &storm{
		t: t, disks: map[*clustertest.Server]*stallingDisk{}, cuts: map[link]int{}, down: map[*clustertest.Server]bool{},
	}
	t.Cleanup(func() { // after the members have stopped: a forgotten connection ends only by a timer, and virtual time stops
		for _, server := range s.c.Servers() {
			s.c.Net.Kill(server.Host)
		}
	})
	s.c = fixture.NewCluster(t, size, func(string) []func(*clustertest.Server) {
		disk := new(stallingDisk)
		return []func(*clustertest.Server){
			func(server *clustertest.Server) { s.disks[server] = disk },
			clustertest.CompactAfter(16),
			clustertest.OnFailpoint(disk.failpoint),
			clustertest.OnDisk(func(log raft.LogStore) raft.LogStore { return stallingLog{log, disk} }),
		}
	})
	if size == 5 {
		fixture.Must(t, fixture.SetConfig(s.c.Servers()[0], "cluster.max_voters", "5"))
	}
	fixture.RequireRolesSettled(t, s.c)
	for _, server := range s.c.Servers() {
		s.delay(time.Millisecond, 0, s.linksOf(server, true, false)...) // so that a fault can fall between two messages
	}
	s.began = time.Now()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the faults:\n%s", strings.Join(s.trace, "\n"))
		}
	})
	return s
}

func (s *storm) logf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trace = append(s.trace, fmt.Sprintf("%7.3f s: ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}

// A strike has the random arguments of a fault.
type strike struct {
	// target leads in half of the cases, and other is another member.
	target, other *clustertest.Server
	lasts         time.Duration
	// moment is below two seconds.
	moment time.Duration
}

var stormFaults = []func(s *storm, k strike){
	func(s *storm, k strike) { s.restart(k.target, k.lasts, "killed", (*clustertest.Server).Kill) },
	func(s *storm, k strike) { s.restart(k.target, k.lasts, "stopped", (*clustertest.Server).Stop) },
	func(s *storm, k strike) { s.cut(k.lasts, s.linksOf(k.target, true, true)...) },
	func(s *storm, k strike) { s.cut(k.lasts, s.linksOf(k.target, true, false)...) },
	func(s *storm, k strike) { s.cut(k.lasts, s.linksOf(k.target, false, true)...) },
	func(s *storm, k strike) { s.cut(k.lasts, link{k.target.Host, k.other.Host}) },
	func(s *storm, k strike) { s.cut(k.lasts, link{k.other.Host, k.target.Host}) },
	func(s *storm, k strike) { s.delay(k.moment/4, k.lasts, s.linksOf(k.target, true, false)...) },
	func(s *storm, k strike) { s.narrow(k.target, 2*k.lasts) },
	func(s *storm, k strike) { s.forget(k.target, k.other) },
	func(s *storm, k strike) { s.stall(k.target, k.lasts) },
	func(s *storm, k strike) { s.stall(k.other, k.lasts) },
	func(s *storm, k strike) { s.slowDown(k.other, 2*k.moment, k.lasts) },
	func(s *storm, k strike) { s.transfer(k.target, k.other.Host) },
	func(s *storm, k strike) { s.evacuate(k.target, k.lasts) },
	(*storm).interruptHandover,
	(*storm).interruptHandover,
}

// play starts twelve faults within some fifteen seconds, and returns when all have ended.
func (s *storm) play(seed uint64) {
	ctx, stopWriters := context.WithCancel(s.t.Context())
	var writers, faults sync.WaitGroup
	if seed%5 != 0 { // an idle cluster has other states
		for _, server := range s.c.Servers() {
			writers.Go(func() { s.write(ctx, server) })
		}
	}
	random := rand.New(rand.NewPCG(seed, 0))
	below := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	for range 12 {
		s.c.Advance(below(2500 * time.Millisecond))
		servers := s.c.Servers()
		k := strike{target: servers[random.IntN(len(servers))], moment: below(2 * time.Second)}
		k.lasts = below([]time.Duration{time.Second, 6 * time.Second, 15 * time.Second}[random.IntN(3)])
		if leader := slices.IndexFunc(servers, (*clustertest.Server).Leads); random.IntN(2) == 0 && leader >= 0 {
			k.target = servers[leader]
		}
		others := slices.DeleteFunc(servers, func(server *clustertest.Server) bool { return server == k.target })
		k.other = others[random.IntN(len(others))]
		fault := stormFaults[random.IntN(len(stormFaults))]
		faults.Go(func() { fault(s, k) })
	}
	faults.Wait()
	stopWriters()
	writers.Wait()
}

// write sets one new key after the other.
func (s *storm) write(ctx context.Context, through *clustertest.Server) {
	for n := 1; wait.Sleep(ctx, 300*time.Millisecond); n++ {
		s.set(ctx, through, fmt.Sprintf("user.%s-%d", through.Host, n), "1")
	}
}

// set makes one attempt to set a key.
func (s *storm) set(ctx context.Context, through *clustertest.Server, key, value string) {
	if through.Do(ctx, "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{key: value}}, nil) == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.acknowledged = append(s.acknowledged, key)
	}
}

// requireRecovery also lets each voter lead, because a member may have kept a state that only harms a leader.
func (s *storm) requireRecovery() {
	s.t.Helper()
	s.logf("all faults have ended")
	s.c.RequireLive()
	for _, server := range s.c.Servers() {
		s.restore(server)
	}
	fixture.RequireRolesSettled(s.t, s.c)
	for _, server := range s.c.Servers() {
		if !votes(server) {
			continue
		}
		s.logf("%s is to lead", server.Host)
		s.c.Eventually(server.Host+" leads", func() error {
			s.restore(server) // an evacuation continues after its client has left, and may have begun only now
			_, err := fixture.TransferLeadership(server, server.Host)
			if server.Leads() || !votes(server) {
				return nil
			}
			return fmt.Errorf("it does not: %v", err)
		})
		s.c.RequireLive()
	}
	s.c.RequireConverged()
	config := s.c.Servers()[0].View().Config()
	for _, key := range s.acknowledged {
		if config[key] == "" {
			s.t.Errorf("the acknowledged key %s is lost", key)
		}
	}
}

// linksOf returns the links from a server, those to it, or both.
func (s *storm) linksOf(server *clustertest.Server, outgoing, incoming bool) (links []link) {
	for _, other := range s.c.Servers() {
		if other != server && outgoing {
			links = append(links, link{server.Host, other.Host})
		}
		if other != server && incoming {
			links = append(links, link{other.Host, server.Host})
		}
	}
	return links
}

func (s *storm) cut(lasts time.Duration, links ...link) {
	s.logf("%v are cut for %s", links, lasts)
	change := func(by int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, l := range links {
			s.cuts[l] += by
			if s.cuts[l] > 0 {
				s.c.Net.CutOneWay(l.from, l.to)
			} else {
				s.c.Net.Reconnect(l.from, l.to)
			}
		}
	}
	change(1)
	time.Sleep(lasts)
	change(-1)
}

// delay slows links down for some time, or for good if lasts is 0.
func (s *storm) delay(by, lasts time.Duration, links ...link) {
	for _, l := range links {
		s.c.Net.Delay(l.from, l.to, by)
	}
	if lasts > 0 {
		s.logf("%v are delayed by %s for %s", links, by, lasts)
		time.Sleep(lasts)
		s.delay(time.Millisecond, 0, links...)
	}
}

// narrow drops the large packets of a server, and makes it send one.
func (s *storm) narrow(server *clustertest.Server, lasts time.Duration) {
	s.logf("large packets of %s are lost for %s", server.Host, lasts)
	links := s.linksOf(server, true, false)
	for _, l := range links {
		s.c.Net.Narrow(l.from, l.to, 1400)
		defer s.c.Net.Narrow(l.from, l.to, 0)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), lasts)
	defer cancel()
	s.set(ctx, server, "user.large", strings.Repeat("x", 8000))
	<-ctx.Done()
}

func (s *storm) forget(a, b *clustertest.Server) {
	s.logf("a firewall forgets the connections between %s and %s", a.Host, b.Host)
	s.c.Net.Forget(a.Host, b.Host)
}

func (s *storm) stall(server *clustertest.Server, lasts time.Duration) {
	s.logf("the disk of %s stalls for %s", server.Host, lasts)
	s.disks[server].stalls.Add(1)
	time.Sleep(lasts)
	s.disks[server].stalls.Add(-1)
}

func (s *storm) slowDown(server *clustertest.Server, each, lasts time.Duration) {
	s.logf("each write of %s takes %s for %s", server.Host, each, lasts)
	s.disks[server].delay.Store(int64(each))
	time.Sleep(lasts)
	s.disks[server].delay.Store(0)
}

// restart ends a daemon and starts it again, unless another fault is doing that.
func (s *storm) restart(server *clustertest.Server, lasts time.Duration, how string, end func(*clustertest.Server)) {
	setDown := func(down bool) (was bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		was, s.down[server] = s.down[server], down
		return was
	}
	if setDown(true) {
		return
	}
	defer setDown(false)
	s.logf("%s is %s for %s", server.Host, how, lasts)
	end(server)
	time.Sleep(lasts)
	if err := server.Start(); err != nil {
		s.t.Errorf("start %s: %v", server.Host, err)
	}
}

func (s *storm) transfer(through *clustertest.Server, to string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	err := through.Do(ctx, "POST", "/internal/cluster/transfer-leader", api.ClusterLeader{Member: to}, nil)
	s.logf("%s was asked to transfer leadership to %q: %v", through.Host, to, err)
}

// evacuate makes a member hand over its vote and its leadership. It may stay evacuated, which is no fault.
func (s *storm) evacuate(server *clustertest.Server, lasts time.Duration) {
	ctx, cancel := context.WithTimeout(s.t.Context(), lasts)
	defer cancel()
	s.logf("%s is evacuated", server.Host)
	_ = server.Run(ctx, "POST", "/1.0/cluster/members/"+server.Host+"/state", api.ClusterMemberStatePost{Action: "evacuate"})
}

// restore ends a member's evacuation. If that was interrupted, the leader first completes it, after a minute.
func (s *storm) restore(server *clustertest.Server) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	for {
		if m, _ := server.StaleView().MemberByName(server.Host); m.Maintenance == "" {
			return
		}
		err := server.Run(ctx, "POST", "/1.0/cluster/members/"+server.Host+"/state", api.ClusterMemberStatePost{Action: "restore"})
		if err != nil && !wait.Sleep(ctx, time.Second) {
			s.t.Fatalf("restore %s: %v", server.Host, err)
		}
	}
}

// interruptHandover asks repeatedly for a handover to a voter whose disk stalls, and unplugs the leader meanwhile.
func (s *storm) interruptHandover(k strike) {
	leader, successor := k.target, k.other
	for _, server := range s.c.Servers() {
		if server.Leads() {
			leader = server
		}
	}
	for _, server := range s.c.Servers() {
		if server != leader && (successor == leader || !votes(successor)) {
			successor = server
		}
	}
	var parts sync.WaitGroup
	defer parts.Wait()
	ctx, cancel := context.WithTimeout(s.t.Context(), k.moment)
	defer cancel()
	parts.Go(func() { s.stall(successor, k.moment+k.lasts) })
	parts.Go(func() {
		s.set(ctx, leader, "user.handover", fmt.Sprint(k.moment)) // the successor has something to write
		for range 3 {
			s.transfer(leader, successor.Host)
		}
	})
	time.Sleep(k.moment)
	s.cut(k.lasts, s.linksOf(leader, true, true)...)
}

// votes reports whether a server runs, and is a voter by its own tables.
func votes(server *clustertest.Server) bool {
	view := server.StaleView()
	if view == nil {
		return false
	}
	m, ok := view.MemberByName(server.Host)
	return ok && view.IsVoter(m.ID)
}

// The failpoint stands for any state of the store that only a new one is free of.
func TestStuckSoleVoterReopensItsDatabase(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var stuck atomic.Bool
		c := fixture.NewCluster(t, 2, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){
				clustertest.OnDisk(func(log raft.LogStore) raft.LogStore { stuck.Store(false); return log }),
				clustertest.OnFailpoint(func(point string) error {
					if point == raftstore.PointAppend && stuck.Load() {
						return errors.New("stuck")
					}
					return nil
				}),
			}
		})
		fixture.Must(t, fixture.SetConfig(c.Servers()[0], "user.before", "1"))
		stuck.Store(true)
		c.RequireLive()
		c.RequireConverged()
		if got, err := fixture.GetConfig(c.Servers()[0], "user.before"); got != "1" {
			t.Errorf("the earlier change reads %q, %v", got, err)
		}
	})
}
