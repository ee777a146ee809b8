package state

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

// rolloutBody returns the start of a rollout for id2 and id3.
func rolloutBody(action string) RolloutStart {
	b := RolloutStart{RolloutOrder: RolloutOrder{ID: "rollout-" + action, Action: action}, Members: []string{"id2", "id3"}}
	if action == api.RolloutUpgrade {
		b.Packages = []api.RolloutPackage{{ID: "p1", Version: "9.0.0", StoreFormat: CommandVersion}}
	}
	return b
}

func (w *world) rollout() *Rollout {
	w.t.Helper()
	r, ok := w.s.View().Rollout()
	if !ok {
		w.t.Fatal("there is no rollout")
	}
	return r
}

func (w *world) stepReport(outcome string) RolloutReport {
	return RolloutReport{ID: w.rollout().ID, Attempt: w.rollout().Attempt, Outcome: outcome, Text: "text", Hint: "hint"}
}

// play applies a command for each word of a script. A word is the action of a rollout or of a control, the outcome of a report, or
// a change of a member. A member follows after a colon, and the reason of an expected rejection after an exclamation mark.
func (w *world) play(script string) {
	w.t.Helper()
	for word := range strings.FieldsSeq(script) {
		word, rejection, _ := strings.Cut(word, "!")
		verb, member, _ := strings.Cut(word, ":")
		reason := api.Reason(rejection)
		switch verb {
		case api.RolloutReboot, api.RolloutUpgrade, "hold":
			body := rolloutBody(strings.Replace(verb, "hold", api.RolloutUpgrade, 1))
			body.Hold = verb == "hold"
			w.refused(reason, KindRolloutStart, body)
		case "refuse":
			body := rolloutBody(api.RolloutReboot)
			body.Refusal, body.Hint = "text", "hint"
			w.refused(reason, KindRolloutStart, body)
		case api.RolloutPause, api.RolloutResume, api.RolloutSkip, api.RolloutCancel, api.RolloutFinish:
			w.refused(reason, KindRolloutControl, RolloutControl{Action: verb, Member: member})
		case "offline":
			w.offline(member)
		case "online":
			w.must(KindMemberLiveness, MemberLiveness{Changes: []LivenessChange{{ID: member, Since: w.now}}})
		case "later":
			w.now = w.now.Add(probationTime + time.Minute)
		case "cluster-evacuates":
			w.byCluster(KindMemberMaintenance, MemberMaintenance{ID: member, To: MaintenanceEvacuating})
			w.byCluster(KindMemberMaintenance, MemberMaintenance{ID: member, From: MaintenanceEvacuating, To: MaintenanceEvacuated})
		case "heal":
			w.byCluster(KindMemberMaintenance, MemberMaintenance{ID: member, To: MaintenanceEvacuated, Heal: true})
		case "user-evacuates":
			w.maintain(member, MaintenanceEvacuated)
		case "user-restores":
			w.must(KindMemberMaintenance, MemberMaintenance{ID: member, From: MaintenanceEvacuated, To: MaintenanceRestoring})
			w.must(KindMemberMaintenance, MemberMaintenance{ID: member, From: MaintenanceRestoring})
		case "recover":
			w.must(KindClusterRecover, recoverBody())
		case "restore":
			w.must(KindClusterRestore, restoreBody("node1"))
		default:
			w.refused(reason, KindRolloutReport, w.stepReport(verb))
		}
	}
}

// byCluster applies a command that has no requestor, and must succeed.
func (w *world) byCluster(kind string, body any) {
	w.t.Helper()
	if res := w.proposedBy("id1", kind, body); res.Err != nil {
		w.t.Fatalf("%s: refused: %v", kind, res.Err)
	}
}

// summary returns the status, the member and step in progress, the flags that are set, and the outcomes of the turns that have ended.
func (r *Rollout) summary() string {
	words := []string{string(r.Status), r.Turn().Member, string(r.Step)}
	flags := map[string]bool{"failure": r.Failure != "", "ending": r.Ending, "abrupt": r.Abrupt, "held": r.Held}
	for _, name := range slices.Sorted(maps.Keys(flags)) {
		if flags[name] {
			words = append(words, "+"+name)
		}
	}
	for _, turn := range r.Turns {
		if turn.Outcome != "" {
			words = append(words, turn.Member+"="+turn.Outcome)
		}
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

func TestRolloutTransitions(t *testing.T) {
	const (
		evacuating = "reboot done cluster-evacuates:id2 "
		rebooting  = evacuating + "done done done "
		lastGate   = "done done done done done done " // after the start of an upgrade
	)
	for _, test := range []struct{ name, script, want string }{
		{"a rollout begins with a gate", "reboot", "running id2 gate"},
		{"waiting ends no step", "reboot done waits progresses", "running id2 evacuate"},
		{"the replicas follow the evacuation", evacuating + "done", "running id2 replicas"},
		{"the optional hook precedes the reboot", evacuating + "done done", "running id2 before-reboot"},
		{"the next member follows the restoration", rebooting + "done done", "running id3 gate id2=done"},
		{"an upgrade fetches", "upgrade done", "running id2 fetch +held"},
		{"an upgrade installs", "upgrade done done", "running id2 install +held"},
		{"a gate follows the last member", "upgrade " + lastGate, "running gate +held id2=done id3=done"},
		{"only one rollout is active", "reboot upgrade!conflict pause reboot!conflict refuse!conflict", "paused id2 gate"},
		{"a control needs a rollout", "pause!not_found finish!not_found reboot", "running id2 gate"},
		{"an unknown outcome is rejected", "reboot exploded!bad_request omitted!bad_request", "running id2 gate"},
		{"the last gate cannot be abandoned", "upgrade " + lastGate + "abandoned!bad_request", "running gate +held id2=done id3=done"},
		{"the end is final", "upgrade " + lastGate + "done done!conflict pause!conflict cancel!conflict", "finished id2=done id3=done"},

		{"its own evacuation is restored", rebooting + "done", "running id2 restore"},
		{"an earlier evacuation stays", "user-evacuates:id2 reboot done done done done done", "running id3 gate id2=done"},
		{"a user's evacuation stays", "reboot user-evacuates:id2 done done done done done", "running id3 gate id2=done"},
		{"a user takes an evacuation over", rebooting + "user-restores:id2 user-evacuates:id2 done", "running id3 gate id2=done"},
		{"a healing before the turn is restored", "reboot offline:id2 heal:id2 done done done done done", "running id2 restore"},
		{"an evacuation at the shutdown is restored", "upgrade done done cluster-evacuates:id2 done", "running id2 restore +held"},

		{"a paused gate stays closed", "reboot pause pause done!conflict", "paused id2 gate"},
		{"a step that has begun ends during a pause", evacuating + "pause done", "paused id2 replicas"},
		{"resume is idempotent", "reboot pause resume resume done", "running id2 evacuate"},
		{"a failure pauses", rebooting + "failed", "paused id2 reboot +failure"},
		{"a late return does not resume", rebooting + "failed done", "paused id2 restore +failure"},
		{"resume repeats the failed step", rebooting + "failed resume", "running id2 reboot"},
		{"an undone evacuation is repeated", rebooting + "undone resume", "running id2 evacuate"},
		{"an undone turn that is ending is not evacuated again", rebooting + "pause skip:id2 undone", "paused id2 restore +ending"},
		{"a removed member ends its failure", rebooting + "failed abandoned", "running id3 gate id2=skipped"},
		{"a removed member ends no requested pause", "reboot pause abandoned", "paused id3 gate id2=skipped"},

		{"skip at the gate", "reboot skip:id2", "running id3 gate id2=skipped"},
		{"skip keeps a requested pause", "reboot pause skip:id2", "paused id3 gate id2=skipped"},
		{"skip of a later member", "reboot skip:id3 skip:id2", "running gate id2=skipped id3=skipped"},
		{"skip of an unknown member", "reboot skip:id9!member_not_found", "running id2 gate"},
		{"skip of a member without a turn reopens the gate", "reboot failed skip:id1", "running id2 gate"},
		{"skip of another member leaves a failed hook alone", rebooting + "failed skip:id3", "paused id2 reboot +failure id3=skipped"},
		{"skip of an offline member retries the step", rebooting + "failed offline:id3 skip:id3", "running id2 reboot id3=skipped"},
		{"skip after an installation revokes it", "upgrade done done done skip:id2", "running id3 gate +held id2=skipped"},
		{"skip after a reboot does not", rebooting + "done done skip:id2", "running id3 gate id2=done"},
		{"skip awaits a reboot", rebooting + "skip:id2", "running id2 reboot +ending"},
		{"skip does not await a failed reboot", rebooting + "failed skip:id2", "running id2 reboot +abrupt +ending"},
		{"a skipped member is restored", rebooting + "skip:id2 omitted done", "running id3 gate id2=skipped"},
		{"a skipped member that has rebooted is done", rebooting + "skip:id2 done done", "running id3 gate id2=done"},

		{"cancel at the gate", "reboot cancel cancel resume!conflict", "canceled id2=skipped"},
		{"cancel at the last gate", "upgrade " + lastGate + "cancel", "canceled +held id2=done id3=done"},
		{"cancel awaits the evacuation", evacuating + "cancel pause!conflict", "canceling id2 evacuate +ending"},
		{"cancel omits the reboot", evacuating + "cancel done", "canceling id2 restore +ending"},
		{"cancel does not await the replicas", evacuating + "done cancel done", "canceled id2=skipped"},
		{"a second cancel does not await the reboot", rebooting + "cancel cancel", "canceling id2 reboot +abrupt +ending"},
		{"cancel after a failure", rebooting + "failed cancel", "canceling id2 reboot +abrupt +ending"},
		{"failures do not pause a cancellation", rebooting + "cancel failed failed", "canceled id2=skipped"},

		{"a refusal is kept", "refuse resume!conflict", "refused +failure"},
		{"cancel dismisses a refusal", "refuse cancel", "canceled"},

		{"--hold outlasts the last gate", "hold " + lastGate + "done", "finished +held id2=done id3=done"},
		{"finish releases the hold", "hold " + lastGate + "done finish finish", "finished id2=done id3=done"},
		{"finish waits for the upgrade", "upgrade finish!conflict pause finish!conflict", "paused id2 gate +held"},
		{"a reboot inherits the hold", "upgrade cancel reboot skip:id2 skip:id3 done", "finished +held id2=skipped id3=skipped"},
		{"a refusal inherits the hold", "upgrade cancel refuse", "refused +failure +held"},
		{"finish works during a reboot", "upgrade cancel reboot finish", "running id2 gate"},
		{"a later upgrade releases the hold", "hold cancel upgrade " + lastGate + "done", "finished id2=done id3=done"},

		{"a quorum recovery cancels, and keeps the hold", "upgrade done done failed recover done!conflict", "canceled +held id2=skipped"},
		{"a restore cancels, and drops the hold", "upgrade done done restore", "canceled id2=skipped"},
		{"a restore keeps an earlier result", "hold " + lastGate + "done restore", "finished id2=done id3=done"},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newThree(t)
			w.play(test.script)
			r := w.rollout()
			if got := r.summary(); got != test.want {
				t.Errorf("after %q: %q, want %q", test.script, got, test.want)
			}
			if problems := w.s.View().RolloutProblems(); len(problems) > 0 != strings.Contains(test.want, "+failure") {
				t.Errorf("the problems are %+v", problems)
			}
		})
	}
}

func TestRolloutStartIsValidated(t *testing.T) {
	w := newThree(t)
	for _, test := range []struct {
		want   api.Reason
		change func(*RolloutStart)
	}{
		{api.BadRequest, func(b *RolloutStart) { b.ID = "" }},
		{api.BadRequest, func(b *RolloutStart) { b.Action = "halt" }},
		{api.BadRequest, func(b *RolloutStart) { b.Members = []string{"id2", "id3", "id2"} }},
		{api.MemberNotFound, func(b *RolloutStart) { b.Members = []string{"id9"} }},
		{api.BadRequest, func(b *RolloutStart) { b.Packages[0].StoreFormat-- }},
	} {
		body := rolloutBody(api.RolloutUpgrade)
		test.change(&body)
		w.refused(test.want, KindRolloutStart, body)
	}
}

func TestStaleRolloutReportIsRejected(t *testing.T) {
	for _, script := range []string{"done", "failed resume", "skip:id2", "cancel", "cancel upgrade"} {
		w := newThree(t)
		w.play("reboot")
		stale := w.stepReport(StepDone)
		w.play(script)
		w.refused(api.Conflict, KindRolloutReport, stale)
	}
}

// A member runs one hook for each attempt, so a new attempt after a mere pause would reboot it again.
func TestOnlyAFailureBeginsAnotherAttempt(t *testing.T) {
	for script, repeats := range map[string]bool{"pause resume": false, "skip:id3": false, "cancel cancel": false, "failed resume": true} {
		w := newThree(t)
		w.play("reboot done done done done")
		before := w.rollout().Attempt
		w.play(script)
		if after := w.rollout().Attempt; after != before != repeats {
			t.Errorf("%q changes the attempt from %d to %d", script, before, after)
		}
	}
}

func TestRolloutKeepsTheFactsOfReports(t *testing.T) {
	w := newThree(t)
	w.play("reboot")
	first := w.rollout()
	for n, name := range []string{"before-reboot", "reboot", "reboot"} {
		report := w.stepReport(StepFailed)
		report.Text, report.BootID = fmt.Sprint("failure ", n), fmt.Sprint("boot ", n)
		report.Hook = &api.RolloutHook{Name: name, ExitStatus: &n, Output: strings.Repeat("x", 2*MaxHookOutput)}
		w.must(KindRolloutReport, report)
	}
	r := w.rollout()
	turn := r.Turn()
	if r.Failure != "failure 0" || turn.BootID != "boot 0" {
		t.Errorf("got %q and %q, want the first failure and the first boot ID", r.Failure, turn.BootID)
	}
	if len(turn.Hooks) != 2 || *turn.Hooks[1].ExitStatus != 2 || len(turn.Hooks[1].Output) > MaxHookOutput {
		t.Errorf("got %.100v, want the last result of each hook, shortened", turn.Hooks)
	}
	if first.Failure != "" || first.Turn().BootID != "" {
		t.Errorf("a row that readers share has changed: %+v", first)
	}
}

func TestRolloutEmitsAnEventForEachChangeOfStatus(t *testing.T) {
	w := newThree(t)
	for _, step := range []struct{ word, event string }{
		{"upgrade", "started"}, {"done", ""}, {"failed", "paused"}, {"pause", ""}, {"resume", "resumed"}, {"cancel", "canceled"},
		{"finish", "released"}, {"finish", ""}, {"refuse", "refused"},
	} {
		w.play(step.word)
		if step.event == "" {
			w.happened()
			continue
		}
		w.happened("cluster-rollout-" + step.event + " /1.0/cluster/rollout")
		if c := w.events[0].Context; step.word == "failed" && (c["member"] != "node2" || c["reason"] != "text" || c["hint"] != "hint") {
			t.Errorf("the event of a failure has the context %v", c)
		}
	}
}

func TestHeldFormatRejectsClusterUpgrade(t *testing.T) {
	w := newThree(t)
	next := ClusterUpgrade{Version: CommandVersion, Members: []string{"id1", "id2", "id3"}}
	for _, script := range []string{"upgrade", "pause", "cancel", "reboot", "cancel"} {
		w.play(script)
		w.says(api.Conflict, "A rollout holds the store format", KindClusterUpgrade, next)
	}
	w.play("finish")
	w.must(KindClusterUpgrade, next)
}

func TestMemberIsNotHealedDuringItsProbation(t *testing.T) {
	const (
		installing = "upgrade done done "
		finished   = installing + "done done done done done "
		givenUp    = installing + "offline:id2 cancel abandoned later "
	)
	for _, test := range []struct {
		name, script string
		heals        bool
	}{
		{"before its installation", "upgrade done offline:id2", true},
		{"during a long installation", installing + "later offline:id2", false},
		{"during a later turn", installing + "done done later offline:id2", false},
		{"soon after a long upgrade", installing + "done later done done done done offline:id2 later", false},
		{"long after the upgrade", finished + "later offline:id2", true},
		{"a later outage begins no probation", finished + "later offline:id2 online:id2 offline:id2", true},
		{"neither does a later rollout", finished + "later reboot offline:id2", true},
		{"after a cancellation", givenUp, false},
		{"after another rollout", givenUp + "reboot cancel later", false},
		{"after a short return", givenUp + "online:id2 offline:id2 later online:id2 offline:id2", false},
		{"after a lasting return", givenUp + "online:id2 later offline:id2", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newThree(t)
			w.play(test.script)
			if test.heals {
				w.play("heal:id2")
			} else {
				w.says(api.Conflict, `Cluster member "node2" is being upgraded`, KindMemberMaintenance,
					MemberMaintenance{ID: "id2", To: MaintenanceEvacuated, Heal: true})
			}
		})
	}
}

func (r *Rollout) expects(instance string) bool {
	e, ok := r.Expected[instance]
	return ok && !e.Waived
}

func TestRolloutExpectsAContainerUnlessAUserHasStoppedIt(t *testing.T) {
	for name, test := range map[string]struct {
		power            InstancePower
		byUser, expected bool
	}{
		"a user stops it":    {InstancePower{Event: "stopped"}, true, false},
		"a user pauses it":   {InstancePower{Running: true, Event: "paused"}, true, false},
		"a user restarts it": {InstancePower{Running: true, Event: "restarted"}, true, true},
		"it exits":           {InstancePower{Event: "shutdown"}, false, true},
	} {
		w := movable(t, true)
		w.play("reboot")
		first := w.rollout()
		test.power.ID = "i1"
		if test.byUser {
			w.must(KindInstancePower, test.power)
		} else {
			w.byCluster(KindInstancePower, test.power)
		}
		if expected := w.rollout().expects("i1"); expected != test.expected || !first.expects("i1") {
			t.Errorf("%s: expected is %t, and the earlier row has %v", name, expected, first.Expected)
		}
		for _, event := range []string{"started", "restarted", "resumed"} {
			w.must(KindInstancePower, InstancePower{ID: "i1", Event: "stopped"})
			w.must(KindInstancePower, InstancePower{ID: "i1", Running: true}) // this start may still fail
			early := w.rollout().expects("i1")
			w.byCluster(KindInstancePower, InstancePower{ID: "i1", Running: true, Event: event})
			if late := w.rollout().expects("i1"); early || !late {
				t.Errorf("%s: expected is %t before the event %s, and %t after it", name, early, event, late)
			}
		}
	}
}

func TestResumeAcceptsTheExitThatHasPausedTheRollout(t *testing.T) {
	for _, isStartedAgain := range []bool{false, true} {
		w := movable(t, true)
		w.play("reboot")
		w.byCluster(KindInstancePower, InstancePower{ID: "i1"})
		report := w.stepReport(StepFailed)
		report.Exited = []string{"i1"}
		w.must(KindRolloutReport, report)
		w.byCluster(KindInstancePower, InstancePower{ID: "i1", Running: isStartedAgain})
		w.play("resume")
		if w.rollout().expects("i1") != isStartedAgain || w.rollout().Exited != nil {
			t.Errorf("started again: %t; the row is %+v", isStartedAgain, w.rollout())
		}
	}
}

func TestMemberThatTheClusterEvacuatesOutsideItsTurnIsDisplaced(t *testing.T) {
	for script, want := range map[string]string{
		"cluster-evacuates:id2":                                      "",
		"user-evacuates:id3":                                         "",
		"cluster-evacuates:id3 offline:id1 heal:id1":                 "id3 id1",
		"cluster-evacuates:id3 user-restores:id3 user-evacuates:id3": "",
	} {
		w := newThree(t)
		w.play("reboot " + script)
		if got := strings.Join(w.rollout().Displaced, " "); got != want {
			t.Errorf("after %q: %q, want %q", script, got, want)
		}
	}
}

func TestControlOfAnEarlierRolloutIsRejected(t *testing.T) {
	w := newThree(t)
	w.play("refuse")
	dismissal := RolloutControl{Action: api.RolloutCancel, ID: w.rollout().ID}
	w.play("upgrade")
	w.refused(api.Conflict, KindRolloutControl, dismissal)
}

func TestRolloutExpectsWhatWorksAtItsStart(t *testing.T) {
	for name, test := range map[string]struct {
		w             *world
		down, healthy []string
		want          string
	}{
		"stopped":   {w: movable(t, false)},
		"down":      {w: movable(t, true), down: []string{"i1"}},
		"running":   {w: movable(t, true), want: "false false"},
		"healthy":   {w: movable(t, true), healthy: []string{"i1"}, want: "true false"},
		"protected": {w: armed(t), want: "false true"},
	} {
		body := rolloutBody(api.RolloutReboot)
		body.Down, body.Healthy = test.down, test.healthy
		test.w.must(KindRolloutStart, body)
		var got string
		if e, ok := test.w.rollout().Expected["i1"]; ok {
			got = fmt.Sprint(e.Healthy, e.Protected)
		}
		if got != test.want {
			t.Errorf("%s: healthy and protected are %q, want %q", name, got, test.want)
		}
	}
}

func TestSettingsHashIgnoresVolatileKeys(t *testing.T) {
	w := movable(t, true)
	hash := func() string { return w.s.View().SettingsHash(w.instance("i1")) }
	before := hash()
	w.must(KindInstancePower, InstancePower{ID: "i1", Running: true, Config: map[string]string{EvacuationOriginKey: "node2"}})
	if hash() != before {
		t.Error("a volatile key changes the hash")
	}
	w.setInstanceConfig("i1", map[string]string{"limits.cpu": "1"})
	if hash() == before {
		t.Error("a limit does not change the hash")
	}
}

func TestRolloutSurvivesASnapshot(t *testing.T) {
	w := movable(t, true)
	w.play("hold done done cluster-evacuates:id2 skip:id3 progresses")
	report := w.stepReport(StepFailed)
	report.BootID, report.Hook = "b1", &api.RolloutHook{Name: "upgrade", ExitStatus: new(0), Output: "output"}
	w.must(KindRolloutReport, report)
	restored := New()
	if err := restored.Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil {
		t.Fatal(err)
	}
	if got, _ := restored.View().Rollout(); !reflect.DeepEqual(got, w.rollout()) {
		t.Errorf("restored %+v, want %+v", got, w.rollout())
	}
}
