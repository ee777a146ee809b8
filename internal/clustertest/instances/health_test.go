package instances_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/moves"
)

func stateOf(c *clustertest.Cluster, via *clustertest.Server, name string) (s api.InstanceState) {
	c.T.Helper()
	if err := via.Do(c.Context(), "GET", "/1.0/instances/"+name+"/state", nil, &s); err != nil {
		c.T.Fatal(err)
	}
	return s
}

// awaitState waits for a condition on the state of c1. It polls rarely, because the delays are long.
func awaitState(c *clustertest.Cluster, via *clustertest.Server, what string, is func(api.InstanceState) bool) api.InstanceState {
	c.T.Helper()
	var s api.InstanceState
	err := poll.Every(250*time.Millisecond, 100*time.Second, poll.True(func() bool {
		s = stateOf(c, via, "c1")
		return is(s)
	}))
	if err != nil {
		c.T.Fatalf("c1 is not %s: %s, %+v, %+v", what, s.Status, s.Health, s.Restarts)
	}
	return s
}

func awaitHealth(c *clustertest.Cluster, via *clustertest.Server, status string) {
	c.T.Helper()
	awaitState(c, via, status, func(s api.InstanceState) bool { return s.Health != nil && s.Health.Status == status })
}

func awaitRestarts(c *clustertest.Cluster, via *clustertest.Server, count int, pending bool) api.InstanceState {
	c.T.Helper()
	return awaitState(c, via, fmt.Sprint("restarted ", count, " times"), func(s api.InstanceState) bool {
		return s.Restarts != nil && s.Restarts.Count >= count && s.AwaitsRestart() == pending
	})
}

func awaitOpenWarnings(c *clustertest.Cluster, s *clustertest.Server, kind string, want int) {
	c.T.Helper()
	c.Eventually(fmt.Sprint(want, " open warnings: ", kind), func() error {
		if open := s.View().OpenWarnings(kind); len(open) != want {
			return fmt.Errorf("%+v", open)
		}
		return nil
	})
}

//test:quick
func TestHealthIsReportedPausesWhileFrozenAndNeedsNoQuorum(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 2, fixture.Unprepared)
		leader, owner := c.Servers()[0], c.Servers()[1]
		post := fixture.EmptyInstance("c1")
		post.Config = api.ConfigMap{"healthcheck.tcp": "80", "healthcheck.interval": "1s"}
		fixture.Must(t, leader.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		if s := stateOf(c, leader, "c1"); s.Health == nil || s.Health.Status != api.HealthStarting {
			t.Fatalf("right after the launch: %+v", s.Health)
		}
		id, d := owner.Containers.Running()[0], fixture.NewActionLog(owner)
		events, err := leader.Listen(c.Context(), api.EventLifecycle)
		fixture.Must(t, err)
		fixture.RequireWarning(c, state.WarnUnhealthy, api.WarningNew)
		if !fixture.FindingCodes(t, leader)["instance_unhealthy"] {
			t.Error("the doctor finds nothing")
		}
		owner.Containers.SetListening(id, true)
		fixture.RequireWarning(c, state.WarnUnhealthy, api.WarningResolved)
		var actions []string
		for len(actions) < 4 {
			var info api.EventLifecycleInfo
			fixture.Must(t, json.Unmarshal((<-events).Metadata, &info))
			actions = append(actions, info.Action)
		}
		slices.Sort(actions)
		if want := []string{"instance-healthy", "instance-unhealthy", "warning-created", "warning-resolved"}; !slices.Equal(actions, want) {
			t.Errorf("another member has the events %v", actions)
		}

		d.MustPower(c, "freeze c1")
		owner.Containers.SetListening(id, false)
		c.Advance(10 * time.Second) // several probes are due
		if h := stateOf(c, leader, "c1").Health; h.Status != api.HealthHealthy || !h.Paused || h.Failures != 0 {
			t.Errorf("while frozen: %+v", h)
		}
		owner.Containers.SetListening(id, true)
		d.MustPower(c, "unfreeze c1")
		patch := api.InstancePut{Config: api.ConfigMap{"healthcheck.action": "restart"}}
		fixture.Must(t, leader.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))

		leader.Kill()
		owner.Containers.SetListening(id, false)
		if s := awaitRestarts(c, owner, 2, false); s.Restarts.Cause != "it was unhealthy: connection refused" {
			t.Errorf("without quorum: %+v", s.Restarts)
		}
		leader.MustStart()
		awaitOpenWarnings(c, leader, state.WarnUnhealthy, 1)
		awaitOpenWarnings(c, leader, state.WarnRestarts, 1)
		owner.Containers.SetListening(id, true)
		awaitHealth(c, leader, api.HealthHealthy)
		awaitOpenWarnings(c, leader, state.WarnUnhealthy, 0)
		fixture.Must(t, d.Power(c, "c1", api.InstanceStatePut{Action: "stop"}))
		awaitOpenWarnings(c, leader, state.WarnRestarts, 0)
	})
}

func TestUnhealthyContainerThatCouldNotStartKeepsRunning(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", true, nil)
		d.Read()
		fixture.Must(t, s.Do(c.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{
			"healthcheck.tcp": "80", "healthcheck.interval": "1s", "healthcheck.action": "restart", "security.protection.start": "true",
		}}, nil))
		if now := awaitRestarts(c, s, 2, true); now.StatusCode != api.Running || len(d.Read()) > 0 {
			t.Errorf("the container was touched: %s, %+v", now.Status, now.Restarts)
		}
		s.Containers.SetListening(s.Containers.Running()[0], true)
		awaitRestarts(c, s, 2, false)
	})
}

func TestAutorestartBacksOffSurvivesTheDaemonAndEndsWithAStop(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", true, api.ConfigMap{"boot.autorestart": "true"})
		id := s.Containers.Running()[0]
		d.SetFailure("start c1", true)
		d.Read()
		s.Containers.Halt(id, false)
		c.Advance(40 * time.Second)
		if tries := d.Read(); len(tries) != 5 { // after 1, 3, 7, 15 and 31 s
			t.Errorf("the tries were %v", tries)
		}
		awaitOpenWarnings(c, s, state.WarnInstance, 1)
		awaitOpenWarnings(c, s, state.WarnRestarts, 1)
		warning, _ := s.View().WarningOf(s.View().OpenWarnings(state.WarnRestarts)[0])

		s.Kill()
		s.MustStart()
		awaitRestarts(c, s, 2, true) // beyond the attempts of autostart
		d.SetFailure("start c1", false)
		awaitRestarts(c, s, 3, false)
		if w, _ := s.View().Warning(warning.UUID); w.Status != api.WarningNew || !w.Updated.Equal(w.FirstSeen) {
			t.Errorf("the warning has not stayed open: %+v", w)
		}
		c.Advance(5 * time.Minute) // a container that has run for so long counts as stable
		awaitOpenWarnings(c, s, state.WarnRestarts, 0)
		awaitOpenWarnings(c, s, state.WarnInstance, 0)

		s.Containers.Halt(id, false)
		awaitRestarts(c, s, 0, true)
		fixture.Must(t, s.Run(c.Context(), "PUT", "/1.0/instances", api.InstancesPut{State: &api.InstanceStatePut{Action: "stop"}}))
		c.Consistently(10*time.Second, "the stop ends the restarts", func() error { return fixture.CheckRunning(s) })
		fixture.Must(t, fixture.CheckHostsMatchRows(c))
		if now := stateOf(c, s, "c1"); now.Restarts != nil {
			t.Errorf("after the stop: %+v", now.Restarts)
		}
	})
}

func TestCheckPausesDuringAMoveAndFollowsTheContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		source, target := c.Servers()[1], c.Servers()[2]
		id := source.Containers.Running()[0]
		source.Containers.SetListening(id, true)
		patch := api.InstancePut{Config: api.ConfigMap{"healthcheck.tcp": "80", "healthcheck.interval": "1s"}}
		fixture.Must(t, source.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
		awaitHealth(c.Cluster, target, api.HealthHealthy)
		held, done := c.MoveUntil(moves.PointPrecopied, source, "m3")
		source.Containers.SetListening(id, false)
		c.Advance(5 * time.Second) // several probes are due
		if h := stateOf(c.Cluster, target, "c1").Health; h == nil || h.Status != api.HealthHealthy || !h.Paused {
			t.Errorf("during the move: %+v", h)
		}
		close(held.Release)
		fixture.Must(t, <-done)
		awaitOpenWarnings(c.Cluster, source, state.WarnUnhealthy, 1)
		if w := source.View().OpenWarnings(state.WarnUnhealthy)[0]; source.View().MemberName(w.Member) != "m3" {
			t.Errorf("the warning is %+v", w)
		}
	})
}

//test:quick
func TestEachEventReachesAWebhookOnceWhoeverLeads(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		m1, m2 := c.Servers()[0], c.Servers()[1]
		var mu sync.Mutex
		var heard []string
		listener, err := c.Net.Listen("localhost:80")
		fixture.Must(t, err)
		receiver := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var e struct {
				Location string
				Metadata api.EventLifecycleInfo
			}
			if _, password, _ := r.BasicAuth(); json.NewDecoder(r.Body).Decode(&e) != nil || password != "secret" || r.URL.Path != "/secret" {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			heard = append(heard, fmt.Sprint(e.Metadata.Action, " ", e.Metadata.Context["type"]))
		})}
		go func() { _ = receiver.Serve(listener) }()
		defer receiver.Close()
		requireHeard := func(want ...string) {
			t.Helper()
			c.Settles(15*time.Second, "the webhook has each event once", func() error {
				mu.Lock()
				defer mu.Unlock()
				slices.Sort(heard) // the events of different members may overtake each other
				if !slices.Equal(heard, want) {
					return fmt.Errorf("heard %q, want %q", heard, want)
				}
				return nil
			})
			mu.Lock()
			defer mu.Unlock()
			heard = nil
		}
		fixture.Must(t, m1.Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{
			"logging.ops.target.type": "webhook", "logging.ops.target.address": "http://localhost/secret", "logging.ops.types": "lifecycle",
			"logging.ops.target.username": "me", "logging.ops.target.password": "secret", "cluster.offline_threshold": "11",
			"logging.ops.lifecycle.types": "warning,instance-unhealthy",
		}}, nil))
		var shown api.Server
		fixture.Must(t, m2.Do(c.Context(), "GET", "/1.0", nil, &shown))
		if strings.Contains(fmt.Sprint(shown.Config), "secret") {
			t.Errorf("a secret is read back: %v", shown.Config)
		}
		fixture.Must(t, m2.Do(c.Context(), "PUT", "/1.0", api.ServerPut{Config: shown.Config}, nil)) // the placeholders change nothing
		fixture.RequireMentions(t, fixture.SetConfig(m2, "logging.ops.target.address", "http://other/[redacted]"), "placeholder")

		var tested api.WebhookTest
		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/webhooks/ops/test?target=m2", nil, &tested))
		if want := (api.WebhookTest{Delivered: true, Status: http.StatusOK}); tested != want {
			t.Errorf("the test has the result %+v", tested)
		}

		post := fixture.EmptyInstance("c1")
		post.Config = api.ConfigMap{"healthcheck.tcp": "80", "healthcheck.interval": "1s"}
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		requireHeard("instance-unhealthy <nil>", "warning-created "+state.WarnUnhealthy, "webhook-test <nil>")
		_, err = fixture.TransferLeadership(m2, "m3")
		fixture.Must(t, err)
		m3 := c.Servers()[2]
		m3.Kill()
		fixture.RequireOffline(t, c, m1, m3)
		requireHeard("warning-created " + state.WarnOffline)
		m3.MustStart()
		requireHeard("warning-resolved " + state.WarnOffline)

		fixture.Must(t, fixture.SetConfig(m1, "logging.ops.target.password", "wrong"))
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		c.Eventually("the drop is reported", func() error {
			if open := m1.View().OpenWarnings(state.WarnWebhook); len(open) == 0 || !strings.Contains(open[0].Message, "status 403") {
				return fmt.Errorf("%+v", open)
			}
			return nil
		})
		fixture.Must(t, fixture.SetConfig(m1, "logging.ops.target.type", ""))
		awaitOpenWarnings(c, m1, state.WarnWebhook, 0)
	})
}
