package rollouts_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
	"incusd/internal/testenv/poll"
	"incusd/internal/testenv/seeds"
)

// TestRolloutsSurviveFaults runs a reboot or an upgrade, with kills, power cuts and partitions at the beginning or the end of its
// steps, and with an administrator who interferes. A seed does not fix the timing within the members.
//
//	ROLLOUT_SEEDS=7 CLUSTERTEST_LOG=1 go test ./internal/clustertest/rollouts -run SurviveFaults -v
func TestRolloutsSurviveFaults(t *testing.T) {
	for _, seed := range seeds.FromEnv(t, "ROLLOUT_SEEDS", "1-4") {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			withCluster(t, []int{3, 3, 4, 3, 5}[seed%5], func(c *cluster) {
				s := &storm{cluster: c, seed: seed, seen: map[moment]bool{}, faults: map[*host]int{}, cuts: map[[2]*host]int{}}
				s.play()
			})
		})
	}
}

// A storm injects the faults of a seed into a rollout.
type storm struct {
	*cluster
	seed uint64
	// aim is a step that has a fault in the turn aimTurn. The other moments have one by chance.
	aim     string
	aimTurn int

	stormMu sync.Mutex
	seen    map[moment]bool
	trace   []string
	// faults has the members that are dead or isolated, each with the length of the trace when that began. older is a copy
	// from before the due member's last confirmation.
	faults, older map[*host]int
	cuts          map[[2]*host]int
	// pending counts the faults and requests that have not ended.
	pending int
	// repeats has the members whose failed installation a resumption may run once more.
	repeats map[string]bool
}

// A moment is the first time that a member reaches a failpoint during a step of a turn.
type moment struct {
	turn        int
	step, point string
}

// pointHook is like a failpoint at the start of a hook.
const pointHook = "hook"

// stormPoints are the failpoints at which a fault may begin. Each log entry is published, also the one that begins a step.
var stormPoints = []string{raftstore.PointPublished, decided, recorded, pointHook}

var upgradeSteps = []string{api.RolloutStepGate, api.RolloutStepFetch, api.RolloutStepInstall}

func (s *storm) logf(format string, args ...any) (length int) {
	s.stormMu.Lock()
	defer s.stormMu.Unlock()
	s.trace = append(s.trace, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
	return len(s.trace)
}

func (s *storm) play() {
	defer func() {
		if s.t.Failed() {
			s.logf("the rollout is %+v, and the cluster has %s", s.shown(), s.layout())
			s.t.Log(strings.Join(s.trace, "\n"))
		}
	}()
	random, hosts := rand.New(rand.NewPCG(s.seed, 0)), s.all()
	if len(hosts) == 5 && random.IntN(2) == 0 {
		s.must(fixture.SetConfig(s.Leader(), "cluster.max_voters", "5"))
		fixture.RequireRolesSettled(s.t, s.Cluster)
	}
	fixture.ShortenOfflineThreshold(s.t, s.Leader())
	for n := range 1 + random.IntN(3) {
		s.launch(fmt.Sprint("c", n), pick(random, hosts).Host)
	}
	if random.IntN(8) == 0 {
		s.launchProtected("db", pick(random, hosts).Host)
	}
	post, steps := reboot(), rebootSteps
	if s.seed%3 == 0 {
		post, steps = s.upgrade(newVersion), upgradeSteps
	}
	s.aim, s.aimTurn = pick(random, steps), random.IntN(len(hosts))
	for _, from := range hosts {
		for _, to := range hosts {
			if from != to {
				s.Net.Delay(from.Host, to.Host, time.Millisecond) // so that a fault can fall between two messages
			}
		}
	}
	s.hookDelay = pick(random, []time.Duration{0, 2 * time.Second}) // a killed daemon may return before its host goes down
	s.onHook = func(h *host) {
		s.checkTakedown(h)
		s.observeAt(h, pointHook)
	}
	observe := func(h *host, point string) error {
		if slices.Contains(stormPoints, point) {
			s.observeAt(h, point)
		}
		return nil
	}
	s.onFailpoint.Store(&observe)
	if err := s.tryStart(post); err != nil { // the first fault may cost the reply
		s.logf("the start has returned: %v", err)
	}
	r := s.awaitRest()
	for n := 0; n < 2 && r.Status == api.RolloutPaused; n++ {
		s.logf("paused: %s", r.Reason)
		s.stormMu.Lock()
		s.repeats = map[string]bool{r.Member: r.Step == api.RolloutStepInstall}
		s.stormMu.Unlock()
		s.Eventually("the rollout resumes", func() error { return s.request(api.RolloutStatePost{Action: api.RolloutResume}) })
		r = s.awaitRest()
	}
	s.onFailpoint.Store(nil)
	s.checkEnd(r)
}

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

// observeAt is called when a member reaches a failpoint. The seed and the moment alone decide what happens.
func (s *storm) observeAt(h *host, point string) {
	view := h.StaleView()
	if view == nil {
		return
	}
	r, ok := view.Rollout()
	if !ok || !r.IsActive() {
		return
	}
	now := moment{r.Current, string(r.Step), point}
	s.stormMu.Lock()
	isNew := !s.seen[now]
	s.seen[now] = true
	s.stormMu.Unlock()
	if isNew && s.strike(now, view.MemberName(r.Turn().Member), view.MemberName(view.Leader)) && point != raftstore.PointPublished {
		time.Sleep(5 * time.Millisecond) // the fault begins while the member is at the failpoint
	}
	if point == recorded {
		s.stormMu.Lock()
		s.older = maps.Clone(s.faults)
		s.stormMu.Unlock()
	}
}

// strike starts the fault or the request of a moment, and reports whether there is one.
func (s *storm) strike(at moment, due, leader string) bool {
	step := slices.Index(slices.Concat(rebootSteps, upgradeSteps), at.step)
	point := slices.Index(stormPoints, at.point)
	random := rand.New(rand.NewPCG(s.seed, uint64(1+100*at.turn+10*step+point)))
	victim, other := pick(random, s.all()), pick(random, s.all())
	if name := pick(random, []string{due, leader, ""}); name != "" {
		victim = s.host(name)
	}
	delay := time.Duration(random.IntN(4)) * time.Millisecond
	lasts := time.Duration(random.Int64N(int64(pick(random, []time.Duration{time.Second, 5 * time.Second, 15 * time.Second}))))
	isAim := at.turn == s.aimTurn && at.step == s.aim && point == int(s.seed%2)
	var action func()
	switch chance := random.IntN(100); {
	case at.point == pointHook && chance < 15:
		action = func() { s.restart(s.host(due), lasts/10, "killed", s.host(due).Kill) }
	case isAim, chance < 5, at.point == recorded && chance < 20:
		action = pick(random, []func(){
			func() { s.restart(victim, lasts, "killed", victim.Kill) },
			func() { s.restart(victim, lasts, "without power", victim.cutPower) },
			func() { s.isolate(victim, lasts) },
			func() { s.cutOneWay(victim, other, lasts) },
		})
	case chance >= 98:
		post := api.RolloutStatePost{Action: pick(random, []string{api.RolloutPause, api.RolloutSkip, api.RolloutSkip, api.RolloutCancel})}
		if post.Action == api.RolloutSkip {
			post.Member = victim.Host
		}
		action = func() { s.logf("%s %s has returned: %v", post.Action, post.Member, s.request(post)) }
	default:
		return false
	}
	s.logf("at %v of %q:", at, due)
	s.addPending(1)
	s.tasks.Go(func() {
		defer s.addPending(-1)
		time.Sleep(delay)
		action()
	})
	return true
}

func (s *storm) addPending(n int) (pending int) {
	s.stormMu.Lock()
	defer s.stormMu.Unlock()
	s.pending += n
	return s.pending
}

// request asks one member after the other, like a client that reconnects.
func (s *storm) request(post api.RolloutStatePost) (err error) {
	for _, server := range s.Running() {
		ctx, cancel := context.WithTimeout(s.ctx, 3*time.Second)
		err = server.Do(ctx, "POST", pathRollout+"/state", post, nil)
		cancel()
		if err == nil {
			return nil
		}
	}
	return err
}

// stayDown records for some time that a member is of no use to the others.
func (s *storm) stayDown(h *host, lasts time.Duration, how string) {
	since := s.logf("%s is %s for %s", h.Host, how, lasts)
	s.stormMu.Lock()
	s.faults[h] = since
	s.stormMu.Unlock()
	wait.Sleep(s.ctx, lasts)
	s.stormMu.Lock()
	delete(s.faults, h)
	s.stormMu.Unlock()
}

func (s *storm) restart(h *host, lasts time.Duration, how string, stop func()) {
	h.power <- struct{}{}
	defer func() { <-h.power }()
	stop()
	s.stayDown(h, lasts, how)
	s.boot(h)
}

func (s *storm) isolate(h *host, lasts time.Duration) {
	for _, other := range s.all() {
		if other != h {
			defer s.cut(h, other)()
			defer s.cut(other, h)()
		}
	}
	s.stayDown(h, lasts, "isolated")
}

// cut stops the traffic in one direction, until all faults that have cut it have ended.
func (s *storm) cut(from, to *host) (end func()) {
	change := func(by int) {
		s.stormMu.Lock()
		defer s.stormMu.Unlock()
		link := [2]*host{from, to}
		s.cuts[link] += by
		if s.cuts[link] > 0 {
			s.Net.CutOneWay(from.Host, to.Host)
		} else {
			s.Net.Reconnect(from.Host, to.Host)
		}
	}
	change(1)
	return func() { change(-1) }
}

func (s *storm) cutOneWay(from, to *host, lasts time.Duration) {
	if from == to {
		return
	}
	s.logf("%s does not reach %s for %s", from.Host, to.Host, lasts)
	defer s.cut(from, to)()
	wait.Sleep(s.ctx, lasts)
}

// checkTakedown has the invariants for the start of a hook. A fault that has begun after the due member's last confirmation
// does not count, because no member can know of it.
func (s *storm) checkTakedown(h *host) {
	s.logf("a hook takes %s down", h.Host)
	s.stormMu.Lock()
	defer s.stormMu.Unlock()
	if slices.Contains(s.downedSoFar(), h.Host) && !s.repeats[h.Host] {
		s.t.Errorf("the rollout takes %s down twice", h.Host)
	}
	delete(s.repeats, h.Host)
	view := s.newest()
	isUp := func(id string) bool {
		other := s.host(view.MemberName(id))
		return s.faults[other] == 0 || s.faults[other] != s.older[other]
	}
	for _, m := range view.Members() {
		switch {
		case m.Name == h.Host && !view.HasQuorumWithout(m.ID, isUp):
			s.t.Errorf("the rollout takes %s down, and the voters have no quorum without it", h.Host)
		case m.Name != h.Host && !isUp(m.ID) && !s.isSetAside(s.host(m.Name)):
			s.t.Errorf("the rollout takes %s down while %s has failed", h.Host, m.Name)
		}
	}
}

// awaitRest waits until all faults have ended, and the rollout has ended or paused.
func (s *storm) awaitRest() (r api.Rollout) {
	s.t.Helper()
	s.must(poll.Every(200*time.Millisecond, 15*time.Minute, func() error {
		if r = s.shown(); s.addPending(0) > 0 || r.Status == api.RolloutRunning || r.Status == api.RolloutCanceling {
			return fmt.Errorf("the rollout is still %s", r.Status)
		}
		return nil
	}))
	return r
}

func (s *storm) checkEnd(r api.Rollout) {
	s.t.Logf("the %s is %s after %s. %s", r.Action, r.Status, time.Since(r.StartedAt).Round(time.Second), r.Reason)
	switch r.Status {
	case api.RolloutPaused:
		if r.Reason == "" || r.Hint == "" {
			s.t.Error("the pause has no reason or no hint")
		}
	case api.RolloutFinished, api.RolloutCanceled:
		for _, turn := range r.Members {
			s.checkTurn(r, turn)
		}
	default:
		s.t.Errorf("the status is %q", r.Status)
	}
}

func (s *storm) checkTurn(r api.Rollout, turn api.RolloutMember) {
	h := s.host(turn.Name)
	m, _ := s.newest().MemberByName(turn.Name)
	machine := h.Hooks.Describe()
	switch {
	case turn.Step == api.RolloutStepDone && m.Maintenance != "":
		s.t.Errorf("%s is %s after its turn", h.Host, m.Maintenance)
	case turn.Step == api.RolloutStepDone && machine.BootID == "boot-0" && machine.Build == oldVersion:
		s.t.Errorf("the turn of %s has had no effect", h.Host)
	case turn.Step != api.RolloutStepDone && r.Status == api.RolloutFinished && !s.isSetAside(h):
		s.t.Errorf("the turn of %s is %s, although no administrator has skipped it", h.Host, turn.Step)
	}
}
