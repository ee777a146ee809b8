package cluster_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

const pathRollout = "/1.0/cluster/rollout"

var rolloutStart = time.Date(2026, 11, 28, 3, 0, 0, 0, time.UTC)

// rolloutAt returns a reboot of node2 and node1, whose steps follow its status.
func rolloutAt(status, second, first string) api.Rollout {
	r := api.Rollout{
		ID: "r1", Action: api.RolloutReboot, Status: status, StartedAt: rolloutStart, Timeout: "30m",
		Members: []api.RolloutMember{{Name: "node2", Step: second}, {Name: "node1", Step: first}},
	}
	for _, m := range r.Members {
		if !slices.Contains([]string{api.RolloutStepPending, api.RolloutStepDone, api.RolloutStepSkipped}, m.Step) {
			r.Member, r.Step, r.Waiting = m.Name, m.Step, "working"
		}
	}
	return r
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func wantNoStart(t *testing.T, s *clitest.Shell) {
	t.Helper()
	if slices.Contains(s.Lines(), "POST "+pathRollout) {
		t.Error("the rollout was started")
	}
}

func rebootPlan() api.RolloutPlan {
	var moves []api.RolloutInstance
	for n := range 10 {
		moves = append(moves, api.RolloutInstance{Project: "default", Name: fmt.Sprint("c", n), Target: "node3"})
	}
	return api.RolloutPlan{
		Action: api.RolloutReboot,
		Members: []api.RolloutPlanMember{
			{Name: "node2", Role: "voter", KeepsQuorum: true, PendingReboot: "a new kernel", Moves: moves},
			{Name: "node1", Role: "leader", Stops: []api.RolloutInstance{{Project: "shop", Name: "db", Reason: "it has a GPU"}},
				Hooks: []string{"before-reboot", "reboot"}, IgnoredFiles: []string{`"upgrade.sh" (misnamed)`}},
		},
		Broken: []api.RolloutInstance{{Project: "default", Name: "old", Reason: "it is not running"}},
		Notes:  []string{"node3 is left out"},
	}
}

const rebootPlanText = `1. node2 (voter): a new kernel; the quorum remains
   moves: c0, c1, c2, c3, c4, c5, c6, c7, %s to node3
2. node1 (leader): no quorum without it
   stops: shop/db (it has a GPU)
   hooks: before-reboot, reboot
   will not run: "upgrade.sh" (misnamed)
Already broken, and not awaited: old (it is not running)
node3 is left out
`

func TestRebootStartsOnlyTheConfirmedPlan(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("POST "+pathRollout+"/plan", rebootPlan())
	s.Reply("POST "+pathRollout, rolloutAt(api.RolloutFinished, api.RolloutStepDone, api.RolloutStepSkipped))
	wantText(t, s.MustRun(t, "", "cluster", "reboot", "--dry-run"), fmt.Sprintf(rebootPlanText, "c8, c9"))
	s.Run("\n", "cluster", "reboot")
	wantNoStart(t, s)

	got := s.MustRun(t, "yes\n", "cluster", "reboot", "@rack", "--if-needed", "--settle=5s", "--ignore=lag,clock_skew")
	wantText(t, got, fmt.Sprintf(rebootPlanText, "and 2 more")+"Reboot 2 members? (yes/no) [default=no]: "+
		"node2: done\nnode1: skipped\nRebooted 1 member; skipped node1\n")
	wantText(t, strings.TrimSpace(s.Body(t, "POST "+pathRollout)),
		`{"action":"reboot","members":["node2","node1"],"if_needed":true,"ignore":["lag","clock_skew"],"settle":"5s","timeout":"30m"}`)
}

func TestRebootDoesNotStartAPlanWithARefusal(t *testing.T) {
	outage, problem := rebootPlan(), rebootPlan()
	outage.Outages = []string{"db would stop"}
	problem.Problems = []api.Error{{Reason: api.BadRequest, Message: "On node2, there is no hook", Hint: "create it"}}
	for _, test := range []struct {
		plan       api.RolloutPlan
		args, want string
		exitCode   int
	}{
		{outage, "--force", "Error: The reboot would cause an outage:\n - db would stop\nHint: accept that with --allow-outage", 1},
		{outage, "--dry-run", "This plan has outages, so it needs --allow-outage:\n - db would stop", 0},
		{outage, "--format=json", "--format requires --dry-run", 1},
		{outage, "--dry-run --format=json", `"outages":["db would stop"]`, 0},
		{problem, "--force --allow-outage", "Error: The reboot cannot start:\n - On node2, there is no hook\nHint: create it", 1},
		{problem, "--dry-run", "The reboot cannot start", 1},
		{api.RolloutPlan{Action: api.RolloutReboot}, "--force --if-needed", "No member needs this reboot", 0},
	} {
		s := clitest.Clustered(t)
		s.Reply("POST "+pathRollout+"/plan", test.plan)
		s.Run("", strings.Fields("cluster reboot "+test.args)...)
		if output := s.Stdout.String() + s.Stderr.String(); !strings.Contains(output, test.want) || s.ExitCode != test.exitCode {
			t.Errorf("%s: exit code %d:\n%s", test.args, s.ExitCode, output)
		}
		wantNoStart(t, s)
	}
}

func TestUpgradeDeletesItsUploadsUnlessItStarts(t *testing.T) {
	dir := t.TempDir()
	clitest.WriteFiles(t, dir, map[string]string{"a.deb": "the package"})
	file := filepath.Join(dir, "a.deb")
	held := rolloutAt(api.RolloutFinished, api.RolloutStepDone, api.RolloutStepDone)
	held.Action, held.Version, held.Held, held.Hint, held.Backup = api.RolloutUpgrade, "9.0.0", true, "finish it", "node1:/backup"
	for _, test := range []struct {
		arg, want string
		deletes   bool
	}{
		{"--dry-run", "1. node2 (voter): 0.5.0 to 9.0.0; the quorum remains\n", true},
		{"--hold", "Upgrade 1 member? (yes/no)", true},
		{dir, "is a directory", true},
		{file + ".missing", "no such file", true},
		{
			"--force", "to node1:/backup\nnode2: done\nnode1: done\nInstalled version 9.0.0 on 2 members\nThe store format is held; finish it\n",
			false,
		},
	} {
		s := clitest.Clustered(t)
		s.Reply("POST "+pathRollout+"/packages", api.RolloutPackage{ID: "p1"})
		s.Reply("POST "+pathRollout+"/plan", api.RolloutPlan{
			Action: api.RolloutUpgrade, Version: "9.0.0",
			Members: []api.RolloutPlanMember{{Name: "node2", Role: "voter", Build: "0.5.0", KeepsQuorum: true}},
		})
		s.Reply("POST "+pathRollout, held)
		s.Run("no\n", "cluster", "upgrade", file, test.arg)
		output, deletes := s.Stdout.String()+s.Stderr.String(), slices.Contains(s.Lines(), "DELETE "+pathRollout+"/packages/p1")
		if !strings.Contains(output, test.want) || deletes != test.deletes || s.Body(t, "POST "+pathRollout+"/packages") != "the package" {
			t.Errorf("%s: requested %q, and printed:\n%s", test.arg, s.Lines(), output)
		}
	}
}

// The client pauses before each request, so the cases run in parallel.
func TestWaitFollowsTheRolloutUntilItStops(t *testing.T) {
	begun := rolloutAt(api.RolloutRunning, api.RolloutStepReboot, api.RolloutStepPending)
	finished := rolloutAt(api.RolloutFinished, api.RolloutStepDone, api.RolloutStepDone)
	older, newer, paused := finished, begun, begun
	older.ID, older.StartedAt = "r0", rolloutStart.Add(-time.Hour)
	newer.ID, newer.StartedAt = "r2", rolloutStart.Add(time.Hour)
	paused.Status, paused.Waiting, paused.Reason, paused.Hint = api.RolloutPaused, "", "node2 has not returned", "start it"
	const end = "node2: done\nnode1: done\nRebooted 2 members\n"
	for name, test := range map[string]struct {
		// responses follow begun. Each is a rollout, the reason of a refusal, or nil for a broken connection.
		responses      []any
		stdout, stderr string
	}{
		"the next member": {
			[]any{begun, rolloutAt(api.RolloutRunning, api.RolloutStepDone, api.RolloutStepGate), finished},
			"node2: done\nnode1: gate: working\nnode1: done\nRebooted 2 members\n", "",
		},
		"the server restarts":  {[]any{api.ShuttingDown, nil, finished}, "Reconnecting to the cluster\n" + end, ""},
		"the server is behind": {[]any{api.NotFound, older, finished}, "Reconnecting to the cluster\n" + end, ""},
		"paused":               {[]any{paused}, "", "Error: The rollout is paused. node2 has not returned\nHint: start it\n"},
		"canceled": {
			[]any{rolloutAt(api.RolloutCanceled, api.RolloutStepSkipped, api.RolloutStepPending)},
			"node2: skipped\n", "Error: The rollout was canceled\nHint: see incus cluster rollout show\n",
		},
		"replaced":        {[]any{newer}, "", "Error: The rollout has ended, and another one has replaced it\n"},
		"no longer admin": {[]any{api.NotAuthorized, finished}, "", "Error: refused\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := clitest.Clustered(t)
			responses := append([]any{begun}, test.responses...)
			var served atomic.Int32
			s.Handle("GET "+pathRollout, func(w http.ResponseWriter, _ *http.Request) {
				switch response := responses[min(int(served.Add(1)), len(responses))-1].(type) {
				case api.Rollout:
					clienttest.Sync(w, response)
				case api.Reason:
					clienttest.Error(w, response.Status(), "refused", api.ErrorMetadata{Reason: response})
				default:
					panic(http.ErrAbortHandler)
				}
			})
			if s.Run("", "cluster", "rollout", "wait") != (test.stderr == "") || !strings.HasPrefix(s.Stderr.String(), test.stderr) {
				t.Errorf("exit code %d, stderr %q", s.ExitCode, &s.Stderr)
			}
			wantText(t, s.Stdout.String(), "node2: reboot: working\n"+test.stdout)
		})
	}
}

func TestWaitWarnsOfARebootedMemberThatStillNeedsAReboot(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET "+pathRollout, rolloutAt(api.RolloutFinished, api.RolloutStepDone, api.RolloutStepSkipped))
	s.Reply("GET "+pathRollout+"/pending-reboots", map[string]string{"node1": "a new kernel", "node2": "a new kernel"})
	if !s.Run("", "cluster", "rollout", "wait") {
		t.Errorf("exit code %d", s.ExitCode)
	}
	wantText(t, s.Stderr.String(), "Warning: node2 still needs a reboot: a new kernel\n")
}

func TestRolloutShowPrintsTheReasonAndTheHooks(t *testing.T) {
	r := rolloutAt(api.RolloutPaused, api.RolloutStepDone, api.RolloutStepReboot)
	r.Scheduled, r.Held, r.Waiting, r.Reason, r.Hint = true, true, "", "The hook has failed", "fix it"
	r.Members[0].StartedAt, r.Members[0].EndedAt = rolloutStart, rolloutStart.Add(95*time.Second)
	r.Members[0].Hooks = []api.RolloutHook{{Name: "reboot"}}
	r.Members[1].Hooks = []api.RolloutHook{{Name: "reboot", ExitStatus: new(1), Output: "first\r\nsecond"}}
	s := clitest.Clustered(t)
	s.Reply("GET "+pathRollout, r)
	wantText(t, s.MustRun(t, "", "cluster", "rollout", "show"), `Action: reboot (scheduled)
Status: paused
Started: 2026/11/28 03:00 UTC
Step: node1: reboot
Store format: held
Reason: The hook has failed
Next: fix it
Members:
  node2: done in 1m35s
    hook reboot: no exit status
  node1: reboot
    hook reboot: exit status 1
      first
      second
`)
}

func TestRolloutControlsSendTheirAction(t *testing.T) {
	const follow = "; follow it with: incus cluster rollout wait\n"
	for _, test := range []struct{ args, body, status, want string }{
		{"pause", `{"action":"pause"}`, api.RolloutPaused, "The rollout is paused\n"},
		{"resume --ignore lag", `{"action":"resume","ignore":["lag"]}`, api.RolloutRunning, "The rollout is running" + follow},
		{"skip local:node2", `{"action":"skip","member":"node2"}`, api.RolloutRunning, "The rollout is running" + follow},
		{"cancel", `{"action":"cancel"}`, api.RolloutCanceling, "The rollout is canceling" + follow},
		{"finish", `{"action":"finish"}`, api.RolloutFinished, "The store format is no longer held\n"},
	} {
		s := clitest.Clustered(t)
		s.Reply("POST "+pathRollout+"/state", api.Rollout{Status: test.status})
		wantText(t, s.MustRun(t, "", strings.Fields("cluster rollout "+test.args)...), test.want)
		wantText(t, strings.TrimSpace(s.Body(t, "POST "+pathRollout+"/state")), test.body)
	}
}

func TestClusterListShowsPendingReboots(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET "+pathRollout+"/pending-reboots", map[string]string{"node1": "", "node2": "a new kernel"})
	wantText(t, s.MustRun(t, "", "cluster", "list", "-f", "csv,header", "-c", "nb"), "NAME,REBOOT REQUIRED\nnode1,NO\nnode2,YES\nnode3,-\n")
}

func TestDoctorPrintsTheLossOfEachMember(t *testing.T) {
	one := func(name, target, reason string) []api.RolloutInstance {
		return []api.RolloutInstance{{Project: "default", Name: name, Target: target, Reason: reason}}
	}
	s := clitest.Clustered(t)
	s.Reply("GET /internal/cluster/doctor", api.Diagnosis{Losses: []api.MemberLoss{
		{Member: "node1", KeepsQuorum: true},
		{Member: "node2", KeepsQuorum: true, FailOver: one("db", "node1", "")},
		{Member: "node3", StayDown: one("web", "", "it has no replica"), NoRoom: one("web", "", "no memory")},
		{Member: "node4", KeepsQuorum: true, FailOver: one("mail", "node1", ""), RoomUnknown: "node6 does not answer"},
		{Member: "node5", KeepsQuorum: true},
	}})
	_, got, _ := strings.Cut(s.MustRun(t, "", "cluster", "doctor"), "If one member fails:\n")
	wantText(t, got, `  node2: the quorum remains; the others have room
    fails over: db to node1
  node3: the quorum is lost
    stays down: web (it has no replica)
    no room: web (no memory)
  node4: the quorum remains; it is unknown whether the others have room (node6 does not answer)
    fails over: mail to node1
  node1, node5: the quorum remains; no container is affected
`)
}
