package instances_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestAutostartOrder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "a", true, nil)
		d.Create(c, "late", true, api.ConfigMap{"boot.autostart.priority": "1"})
		d.Create(c, "first", true, api.ConfigMap{"boot.autostart.priority": "9", "boot.autostart.delay": "20"})
		d.Create(c, "never", true, api.ConfigMap{"boot.autostart": "false"})
		d.Create(c, "always", false, api.ConfigMap{"boot.autostart": "true"})
		d.Create(c, "off", false, api.ConfigMap{"boot.autostart": "last-state"})
		s.Kill()
		s.Containers.PowerCut()
		d.Read()
		began := time.Now()
		s.MustStart()
		c.Eventually("those run that should", func() error { return fixture.CheckRunning(s, "a", "always", "first", "late") })
		if order := d.Read(); !slices.Equal(order[2:], []string{"start first", "start late"}) || time.Since(began) < 20*time.Second {
			t.Errorf("after %s: %v", time.Since(began), order)
		}
		c.Eventually("the rows say so", func() error { return fixture.CheckHostsMatchRows(c) })
	})
}

func TestFailedAutostartRaisesAWarning(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", true, nil)
		s.Kill()
		s.Containers.PowerCut()
		d.SetFailure("start c1", true)
		d.Read()
		s.MustStart()
		warned := func(status string) func() error {
			return func() error {
				var all []api.Warning
				if err := s.Do(c.Context(), "GET", "/1.0/warnings?recursion=1", nil, &all); err != nil {
					return err
				}
				for _, w := range all {
					if w.Type == "Failed to autostart instance" && w.Status == status &&
						w.EntityURL == "/1.0/instances/c1" && strings.Contains(w.LastMessage, "c1") {
						return nil
					}
				}
				return fmt.Errorf("the warnings are %v", all)
			}
		}
		c.Eventually("there is a warning", warned(api.WarningNew))
		if tries := d.Read(); len(tries) != 3 {
			t.Errorf("the tries were %v", tries)
		}
		d.SetFailure("start c1", false)
		if err := d.Power(c, "c1", api.InstanceStatePut{Action: "start"}); err != nil {
			t.Fatal(err)
		}
		c.Eventually("the warning is resolved", warned(api.WarningResolved))
	})
}

func TestAutorestartRestartsAnExitedInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", true, api.ConfigMap{"boot.autorestart": "true"})
		id := s.Containers.Running()[0]
		d.Read()
		for n := range 3 {
			s.Containers.Halt(id, false)
			c.Eventually("it runs again", func() error { return fixture.CheckRunning(s, "c1") })
			if got := len(d.Read()); got != 1 {
				t.Errorf("the end %d led to %d starts", n, got)
			}
		}

		d.SetFailure("stop c1", true)
		d.Read()
		one := 1
		body := api.InstanceStatePut{Action: "stop", Timeout: &one}
		if err := d.Power(c, "c1", body); err == nil ||
			!strings.Contains(err.Error(), `Failed shutting down instance, status is "Running": context deadline exceeded`) {
			t.Errorf("a stop that takes too long: %v", err)
		}
		s.Containers.Halt(id, false)
		c.Eventually("the failed stop has changed nothing", func() error {
			return errors.Join(fixture.CheckRunning(s, "c1"), fixture.CheckHostsMatchRows(c))
		})
	})
}

func TestForcedStopSupersedesAHungStop(t *testing.T) {
	for _, action := range []string{"stop", "restart"} {
		t.Run(action, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
				d := fixture.NewActionLog(c.Servers()[0])
				d.Create(c, "c1", true, nil)
				d.SetFailure("stop c1", true)
				hangs := make(chan error, 2)
				for range 2 {
					go func() { hangs <- d.Power(c, "c1", api.InstanceStatePut{Action: action}) }()
				}
				c.Eventually("it hangs", func() error {
					if !slices.Contains(d.Read(), "stop c1") {
						return errors.New("nobody asks it to stop")
					}
					return nil
				})
				body := api.InstanceStatePut{Action: "freeze"}
				if err := d.Power(c, "c1", body); err == nil ||
					!strings.Contains(err.Error(), fmt.Sprintf("Instance is busy running a %q operation", action)) {
					t.Errorf("something else meanwhile: %v", err)
				}
				if err := d.Power(c, "c1", api.InstanceStatePut{Action: "stop", Force: true}); err != nil {
					t.Error(err)
				}
				for range 2 {
					if err := <-hangs; (err == nil) != (action == "stop") {
						t.Errorf("the one that hung: %v", err)
					}
				}
				if err := errors.Join(fixture.CheckRunning(d.Server), fixture.CheckHostsMatchRows(c)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestContainersStopInOrderAtHostShutdownAndSurviveTheDaemon(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "database", true, api.ConfigMap{"boot.stop.priority": "-1"})
		d.Create(c, "shop", true, nil)
		d.Create(c, "deaf", true, api.ConfigMap{"boot.stop.priority": "5", "boot.host_shutdown_timeout": "7"})
		d.Create(c, "quick", true, api.ConfigMap{"boot.stop.priority": "5", "boot.host_shutdown_action": "force-stop"})
		post := fixture.EmptyInstance("passing")
		post.Ephemeral = true
		if err := s.Run(c.Context(), "POST", "/1.0/instances", post); err != nil {
			t.Fatal(err)
		}
		all := []string{"database", "deaf", "passing", "quick", "shop"}
		s.Stop()
		if n := len(s.Containers.Running()); n != len(all) {
			t.Errorf("%d run when the daemon alone has stopped", n)
		}
		s.MustStart()
		d.SetFailure("stop deaf", true)
		d.Read()
		began := time.Now()
		if err := s.Do(c.Context(), "PUT", "/internal/shutdown", nil, nil); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began).Truncate(time.Second); took != 7*time.Second {
			t.Errorf("it took %s", took)
		}
		if err := fixture.CheckRunning(s); err != nil {
			t.Error(err)
		}
		order := d.Read()
		if order[0] != "stop deaf" || order[len(order)-1] != "stop database" || slices.Contains(order, "stop quick") {
			t.Errorf("the order was %v", order)
		}
		s.Stop()
		s.MustStart()
		c.Eventually("all run again", func() error { return errors.Join(fixture.CheckRunning(s, all...), fixture.CheckHostsMatchRows(c)) })
	})
}

func TestEvacuationHonorsEachInstancesMode(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 2, fixture.Unprepared)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		d := fixture.NewActionLog(m2)
		for name, config := range map[string]api.ConfigMap{
			"deaf": {"boot.host_shutdown_timeout": "20"}, "quick": {"cluster.evacuate": "force-stop"}, "calm": {"cluster.evacuate": "stop"},
		} {
			post := fixture.EmptyInstance(name)
			post.Config = config
			if err := m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", post); err != nil {
				t.Fatal(err)
			}
		}
		d.SetFailure("stop deaf", true)
		events, err := m1.Listen(t.Context(), "operation")
		if err != nil {
			t.Fatal(err)
		}
		change := func(action, mode string) (progress []string) {
			t.Helper()
			body := api.ClusterMemberStatePost{Action: action, Mode: mode}
			if err := m1.Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", body); err != nil {
				t.Fatal(err)
			}
			for {
				var op api.Operation
				e := <-events
				if err := json.Unmarshal(e.Metadata, &op); err != nil {
					t.Fatal(err)
				}
				if !strings.HasSuffix(op.Description, "cluster member") { // the end of another one may be told late
					continue
				}
				for _, key := range []string{"evacuation_progress", "remains"} {
					if text, ok := op.Metadata[key].(string); ok && !slices.Contains(progress, text) {
						progress = append(progress, text)
					}
				}
				if op.StatusCode.IsFinal() {
					return progress
				}
			}
		}
		d.Read()
		began := time.Now()
		progress := change("evacuate", "")
		if took := time.Since(began); took < 20*time.Second || took > 25*time.Second {
			t.Errorf("it took %s", took)
		}
		if !slices.Contains(progress, `Stopping "deaf" in project "default"`) || !strings.HasPrefix(progress[0], `Not moving "deaf"`) {
			t.Errorf("it says %q", progress)
		}
		asked := d.Read()
		slices.Sort(asked)
		if !slices.Equal(asked, []string{"stop calm", "stop deaf"}) || fixture.CheckRunning(m2) != nil {
			t.Errorf("what was asked to stop: %v", asked)
		}
		m2.Kill()
		m2.MustStart()
		change("restore", "")
		if err := fixture.CheckRunning(m2, "calm", "deaf", "quick"); err != nil {
			t.Errorf("after the restoration: %v", err)
		}
		d.Read()
		change("evacuate", "force-stop")
		if asked := d.Read(); len(asked) != 0 || fixture.CheckRunning(m2) != nil {
			t.Errorf("by force: %v", asked)
		}
	})
}

func TestInstanceEventsReachEveryMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 2, fixture.Unprepared)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		events, err := m1.Listen(c.Context(), "lifecycle")
		if err != nil {
			t.Fatal(err)
		}
		path := "/1.0/instances/c1"
		power := func(action string, force bool) func() error {
			return func() error {
				return m1.Run(c.Context(), "PUT", path+"/state", api.InstanceStatePut{Action: action, Force: force})
			}
		}
		id := func() string { return m2.Containers.Running()[0] }
		for _, step := range []struct {
			do      func() error
			actions []string
			context string
		}{
			{func() error {
				return m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("c1"))
			}, []string{"created", "started"}, `{"location":"m2","storage-pool":"local","type":"container"}`},
			{power("freeze", false), []string{"paused"}, ""},
			{power("unfreeze", false), []string{"resumed"}, ""},
			{power("restart", false), []string{"restarted"}, ""},
			{power("stop", false), []string{"shutdown"}, ""},
			{power("start", false), []string{"started"}, ""},
			{func() error { m2.Containers.Halt(id(), true); return nil }, []string{"restarted"}, ""},
			{func() error { return m1.Do(c.Context(), "GET", path+"/files?path=/", nil, nil) }, []string{"file-retrieved"}, `{"path":"/"}`},
			{power("stop", true), []string{"stopped"}, ""},
			{func() error {
				return m1.Run(c.Context(), "POST", path, api.InstancePost{Name: "c2"})
			}, []string{"renamed"}, `{"old_name":"c1"}`},
			{func() error { return m1.Run(c.Context(), "DELETE", "/1.0/instances/c2", nil) }, []string{"deleted"}, ""},
		} {
			if err := step.do(); err != nil {
				t.Fatalf("%v: %v", step.actions, err)
			}
			for n, action := range step.actions {
				e := <-events
				var info api.EventLifecycleInfo
				if err := json.Unmarshal(e.Metadata, &info); err != nil {
					t.Fatal(err)
				}
				context := ""
				if b, _ := json.Marshal(info.Context); len(info.Context) > 0 {
					context = string(b)
				}
				if info.Action != "instance-"+action || e.Location != "m2" || info.Project != "default" ||
					info.Source != "/1.0/instances/"+info.Name || n == 0 && context != step.context {
					t.Errorf("expected %s with %s, got %s: %s", action, step.context, e.Location, e.Metadata)
				}
			}
		}
	})
}

func TestBootDelayHoldsOnlyItsProjectAndEndsWithItsInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "slow", true, api.ConfigMap{"boot.autostart.priority": "100", "boot.autostart.delay": "86400"})
		d.Create(c, "next", true, api.ConfigMap{"boot.autostart.priority": "50"})
		post := fixture.EmptyInstance("other")
		post.Config = api.ConfigMap{"boot.autostart.priority": "10"}
		err := s.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: "p"}, nil)
		if err := errors.Join(err, s.Run(c.Context(), "POST", "/1.0/instances?project=p", post)); err != nil {
			t.Fatal(err)
		}
		s.Kill()
		s.Containers.PowerCut()
		s.MustStart()
		c.Settles(time.Minute, "the delay holds up only its project", func() error { return fixture.CheckRunning(s, "other", "slow") })
		fixture.Must(t, forceDelete(c, s, "slow"))
		c.Eventually("the delay ends", func() error { return fixture.CheckRunning(s, "next", "other") })
	})
}

func TestLaunchWhoseStartFailsLeavesAStoppedInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		s.Containers.FailOn(func(action, _ string) error {
			if action == "start" {
				return errors.New("no init")
			}
			return nil
		})
		if err := s.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance("c1")); err == nil {
			t.Fatal("the launch succeeded")
		}
		if i, ok := s.View().InstanceNamed("default", "c1"); !ok || i.Running {
			t.Fatalf("want a stopped instance, got %+v", i)
		}
	})
}
