package rollout

import (
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// Changes of the row that several tables use.
func running(*state.Rollout)    {}
func paused(r *state.Rollout)   { r.Status = api.RolloutPaused }
func ending(r *state.Rollout)   { r.Ending = true }
func abrupt(r *state.Rollout)   { r.Ending, r.Abrupt = true, true }
func lastGate(r *state.Rollout) { r.Current = len(r.Turns) }

// requireReport checks the outcome of a report, and a part of its text or hint. want has them around a colon.
func requireReport(t *testing.T, name string, got report, want string) {
	t.Helper()
	outcome, part, _ := strings.Cut(want, ": ")
	if got.Outcome != outcome || !strings.Contains(got.Text+"; "+got.Hint, part) {
		t.Errorf("%s: got %+v, want %q", name, got, want)
	}
}

func TestLeaderReports(t *testing.T) {
	const gate, evacuate, reboot = api.RolloutStepGate, api.RolloutStepEvacuate, api.RolloutStepReboot
	const late = time.Hour
	online, offline := &state.Member{Name: "m2"}, &state.Member{Name: "m2", Offline: true}
	closed, round := obstacle{text: "m3 is offline", remedy: "start m3"}, obstacle{text: "a round", awaitsRounds: true}
	for _, test := range []struct {
		name, step string
		change     func(*state.Rollout)
		seen       observation
		want       string
	}{
		{"settling", gate, running, observation{member: online, calm: 29 * time.Second}, "waits: keep passing for 30s"},
		{"settling outlasts the timeout", gate, running, observation{member: online, idle: late}, "waits: keep passing"},
		{"settled", gate, running, observation{member: online, calm: 30 * time.Second}, "done"},
		{"the last gate", gate, lastGate, observation{calm: time.Minute}, "done"},
		{"closed", gate, running, observation{member: online, obstacle: closed, idle: late - 1}, "waits: m3 is offline"},
		{
			"closed for too long", gate, running, observation{member: online, obstacle: closed, copies: true, idle: late},
			"failed: waited for 1h, because m3 is offline; start m3; then: incus cluster rollout resume",
		},
		{"the replicas do not settle", api.RolloutStepReplicas, running, observation{member: online}, "done"},
		{"a copy advances", gate, running, observation{member: online, obstacle: round, copies: true, idle: late}, "progresses: a round"},
		{"a copy is stuck", gate, running, observation{member: online, obstacle: round, idle: late}, "failed: a round"},
		{"paused", gate, paused, observation{member: online, calm: late, idle: late}, ""},
		{"removed", reboot, running, observation{}, "abandoned: removed"},
		{"removed during a pause", gate, paused, observation{}, "abandoned: removed"},

		{"a member's step", reboot, running, observation{member: offline, calm: late}, ""},
		{"a member is stuck", evacuate, running, observation{member: online, answers: true, idle: late}, "failed: step evacuate of m2"},
		{"a member is silent", evacuate, running, observation{member: offline, idle: late}, "failed: incus cluster rollout skip m2"},
		{"a host does not return", reboot, running, observation{member: offline, idle: late}, "failed: m2 has not returned from its reboot"},
		{"a hook does not exit", api.RolloutStepInstall, running, observation{member: online, answers: true, idle: late}, "failed: detach"},
		{"a daemon does not start", api.RolloutStepInstall, running, observation{member: offline, idle: late}, "failed: journalctl"},

		{"an ending turn awaits the reboot", reboot, ending, observation{member: offline}, ""},
		{"but not beyond the timeout", reboot, ending, observation{member: offline, idle: late}, "abandoned: has not returned"},
		{"an abrupt end does not", reboot, abrupt, observation{member: offline}, "abandoned: has not returned"},
		{"a member that has returned is restored", reboot, abrupt, observation{member: offline, answers: true}, ""},
		{"an ending turn awaits no other outage", evacuate, ending, observation{member: offline}, "abandoned: has not returned"},
		{"an ending step is stuck", evacuate, ending, observation{member: online, answers: true, idle: late}, "failed: no progress for 1h"},
	} {
		r := rolloutAt(state.RolloutStep(test.step))
		test.change(r)
		requireReport(t, test.name, nextReport(r, test.seen), test.want)
	}
}

func TestTimeoutNamesTheContainersThatHaveExited(t *testing.T) {
	s := newScenario()
	s.stopContainer()
	s.web.Running = false
	view := s.View(t)
	s.rollout.Expected = map[string]state.Expectation{"web": {Settings: view.SettingsHash(s.web)}}
	o := observation{member: s.m2, obstacle: containerObstacle(view, s.rollout, s.survey, survey{}, time.Now()), idle: time.Hour}
	if got := nextReport(s.rollout, o); got.Outcome != state.StepFailed || strings.Join(got.Exited, " ") != "web" {
		t.Errorf("got %+v", got)
	}
}
