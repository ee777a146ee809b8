package rollout

import (
	"testing"

	"incusd/api"
	"incusd/internal/host/hooks"
	"incusd/internal/state"
)

func TestMemberReportsOnItsHook(t *testing.T) {
	const before, reboot, install = api.RolloutStepBeforeReboot, api.RolloutStepReboot, api.RolloutStepInstall
	in := func(s hooks.State) hookFacts { return hookFacts{begun: true, result: hooks.Result{State: s}} }
	exited := func(status int) hookFacts {
		return hookFacts{begun: true, result: hooks.Result{State: hooks.Exited, ExitStatus: status, Output: "first\nlast"}}
	}
	arrived := func(f hookFacts) hookFacts {
		f.arrived = true
		return f
	}
	stopping := exited(1)
	stopping.hostStopping = true
	for _, test := range []struct {
		name, step string
		change     func(*state.Rollout)
		facts      hookFacts
		// want is "start" if the hook is due.
		want string
	}{
		{"due", reboot, running, hookFacts{}, "start"},
		{"paused", reboot, paused, hookFacts{}, ""},
		{"ending", reboot, ending, hookFacts{}, "omitted"},
		{"running", reboot, running, in(hooks.Running), "waits: the hook reboot is running"},
		{"a crash after the record", reboot, running, in(hooks.NotStarted), "failed: just before it started the hook reboot"},
		{"failed", reboot, running, exited(1), "failed: The hook reboot on m2 has exited with status 1: last;"},
		{"failed like ssh", reboot, running, exited(255), "failed: status 255"},
		{"requested", reboot, running, exited(0), "waits: the host has not rebooted yet"},
		{"killed by the shutdown", reboot, running, exited(143), "waits: has not rebooted yet"},
		{"failed during the shutdown", reboot, running, stopping, "waits: has not rebooted yet"},
		{"rebooted", reboot, running, arrived(in(hooks.Lost)), "done"},
		{"rebooted despite a failure", reboot, running, arrived(exited(1)), "done"},
		{"rebooted before a resumption", reboot, running, arrived(hookFacts{}), "done"},
		{"rebooted during a pause", reboot, paused, arrived(exited(0)), "done"},
		{"rebooted despite a cancellation", reboot, abrupt, arrived(exited(0)), "done"},
		{"an ending turn awaits its hook", reboot, ending, in(hooks.Running), "waits: running"},
		{"so does an abrupt end while the hook runs", reboot, abrupt, in(hooks.Running), "waits: is running"},
		{"an abrupt end warns of a pending reboot", reboot, abrupt, exited(0), "omitted: no reboot is pending"},

		{"no optional hook", before, running, hookFacts{absent: true}, "done"},
		{"no optional hook during a pause", before, paused, hookFacts{absent: true}, ""},
		{"prepared", before, running, exited(0), "done"},
		{"killed", before, running, exited(143), "failed: status 143"},
		{"interrupted", before, running, in(hooks.Lost), "failed: was interrupted"},

		{"installed without a restart", install, running, exited(0), "waits: instead of 9.0.0"},
		{"restarted while apt continues", install, running, arrived(in(hooks.Running)), "waits: the hook upgrade is running"},
		{"lost before the restart", install, running, in(hooks.Lost), "failed: was interrupted"},
		{"lost after the restart", install, running, arrived(in(hooks.Lost)), "failed: could not record its exit status"},
		{"a resumption installs again", install, running, arrived(hookFacts{}), "start"},
		{"a crash before the repetition", install, running, arrived(in(hooks.NotStarted)), "failed: just before it started"},
		{"an abrupt end awaits the installation", install, abrupt, in(hooks.Running), "waits: is running"},
		{"restarted", install, running, arrived(exited(0)), "done"},
		{"failed after the restart", install, running, arrived(exited(100)), "failed: status 100"},
	} {
		r := rolloutAt(state.RolloutStep(test.step))
		test.change(r)
		test.facts.member = "m2"
		got, start := nextHookReport(r, test.facts)
		if start {
			got.Outcome += "start"
		}
		requireReport(t, test.name, got, test.want)
	}
}
