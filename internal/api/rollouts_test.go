package api

import (
	"archive/tar"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/cluster/rollout"
	"incusd/internal/host/hooks"
	"incusd/internal/state"
)

// A fakeRolloutHost describes a host with the architecture amd64. It runs no hook, because the fixture runs no loop.
type fakeRolloutHost struct {
	rollout.Host
	// dir is rollout.Config.Dir.
	dir     string
	machine hooks.Machine
	// unusable is the result of Check.
	unusable error
}

func (h *fakeRolloutHost) Describe() hooks.Machine {
	m := h.machine
	m.Build, m.Architecture, m.ProgramSpace = cmp.Or(m.Build, "0.5.0"), cmp.Or(m.Architecture, "amd64"), cmp.Or(m.ProgramSpace, -1)
	return m
}

func (h *fakeRolloutHost) Check(string) error { return h.unusable }

func (h *fakeRolloutHost) List() hooks.Listing { return hooks.Listing{} }

func (h *fakeRolloutHost) Busy() string { return "" }

func controlFile(version, architecture string) string {
	const format = "Package: incusd\nVersion: %s\nArchitecture: %s\nInstalled-Size: 100\nStore-Format: %d\n"
	return fmt.Sprintf(format, version, architecture, state.CommandVersion)
}

// debianPackage returns an uncompressed package with that control file.
func debianPackage(t testing.TB, control string) string {
	t.Helper()
	var archive strings.Builder
	w := tar.NewWriter(&archive)
	if err := w.WriteHeader(&tar.Header{Name: "./control", Size: int64(len(control))}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte(control)); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	part := func(name, content string) string { return fmt.Sprintf("%-48s%-10d`\n%s", name, len(content), content) }
	return "!<arch>\n" + part("debian-binary", "2.0\n") + part("control.tar", archive.String()) + part("data.tar", archive.String())
}

func (b *fixture) uploadPackage(version, architecture string) api.RolloutPackage {
	b.t.Helper()
	w := b.do(request{method: "POST", path: pathRollout + "/packages", body: debianPackage(b.t, controlFile(version, architecture))})
	return metadata[api.RolloutPackage](b.t, w, http.StatusOK)
}

// packages returns the files of the uploaded packages.
func (b *fixture) packages() []string {
	files, _ := filepath.Glob(filepath.Join(b.rollouts.dir, "packages", "*")) // the pattern is valid
	return files
}

// threeServers returns the leader of a cluster of three, and its member node2.
func threeServers(t *testing.T) (b, node2 *fixture) {
	b = newCluster(t, "node1", "node2", "node3")
	b.secondServer("node3")
	return b, b.secondServer("node2")
}

func TestRolloutIsPlannedStartedAndControlled(t *testing.T) {
	b, node2 := threeServers(t)
	post := func(path, body string) request { return request{method: "POST", path: pathRollout + path, body: body} }
	wantRefusal(t, b.do(request{method: "GET", path: pathRollout}), 404, api.NotFound, "There has been no rollout")
	wantRefusal(t, b.do(post("", `{"action":"reboot","if_needed":true}`)), 400, api.BadRequest, "No member needs this rollout")

	node2.rollouts.machine.PendingReboot = "a new kernel"
	want := map[string]string{"node1": "", "node2": "a new kernel", "node3": ""}
	if got := get[map[string]string](b, pathRollout+"/pending-reboots"); !maps.Equal(got, want) {
		t.Errorf("the pending reboots are %v", got)
	}
	before := b.all()
	plan := metadata[api.RolloutPlan](t, b.do(post("/plan", `{"action":"reboot","if_needed":true}`)), 200)
	if len(plan.Members) != 1 || plan.Members[0].Name != "node2" || !plan.Members[0].KeepsQuorum || b.all() != before {
		t.Errorf("the plan is wrong, or has changed the state: %+v", plan)
	}

	r := metadata[api.Rollout](t, b.do(post("", `{"action":"reboot","settle":"5"}`)), 200)
	if r.Status != api.RolloutRunning || r.Member != "node2" || r.Settle != "5s" || r.Timeout != "30m" || r.Members[2].Name != "node1" {
		t.Errorf("started %+v", r)
	}
	wantRefusal(t, b.do(post("", `{"action":"reboot"}`)), 409, api.Conflict, "Another rollout is running")
	for _, step := range []struct{ body, want string }{
		{`{"action":"pause"}`, "paused node2"},
		{`{"action":"resume","ignore":["clock_skew"]}`, "running node2"},
		{`{"action":"skip","member":"node2"}`, "running node3"},
		{`{"action":"cancel"}`, "canceled "},
	} {
		b.send("POST", pathRollout+"/state", step.body, 200)
		if r := get[api.Rollout](node2, pathRollout); r.Status+" "+r.Member != step.want {
			t.Errorf("after %s: %+v", step.body, r)
		}
	}
}

func TestInvalidRolloutRequestsChangeNothing(t *testing.T) {
	b, node2 := threeServers(t)
	node2.rollouts.machine.Architecture = "arm64"
	upgrade := func(packages ...api.RolloutPackage) api.RolloutPost {
		post := api.RolloutPost{Action: api.RolloutUpgrade}
		for _, p := range packages {
			post.Packages = append(post.Packages, p.ID)
		}
		return post
	}
	amd64, arm64, other := b.uploadPackage("9.0.0", "amd64"), b.uploadPackage("9.0.0", "arm64"), b.uploadPackage("9.0.1", "arm64")
	before := b.all()
	refused := func(path string, body any, want string) {
		t.Helper()
		w := b.do(request{method: "POST", path: pathRollout + path, body: body})
		if w.Code < 400 || w.Code == 500 || !strings.Contains(envelope(t, w).Error, want) || b.all() != before {
			t.Errorf("got %d %s, want %q and no change", w.Code, w.Body, want)
		}
	}
	refused("", `{"action":"halt"}`, `Unknown action "halt"`)
	refused("", `{"action":"reboot","members":["node9"]}`, `member "node9" not found`)
	refused("", `{"action":"reboot","hold":true}`, "A reboot installs no package")
	refused("", `{"action":"reboot","timeout":"0"}`, "Invalid timeout")
	refused("", `{"action":"reboot","ignore":["everything"]}`, `Unknown finding "everything"`)
	refused("", `{"action":"upgrade"}`, "An upgrade needs a package")
	refused("", `{"action":"upgrade","members":["node2"]}`, "An upgrade covers all members")
	refused("", `{"action":"upgrade","packages":["p1"]}`, "no uploaded package")
	refused("", upgrade(amd64), "On node2, no package is for its architecture arm64")
	refused("", upgrade(amd64, amd64), "Two packages are for the architecture amd64")
	refused("", upgrade(amd64, other), "different versions")
	refused("/state", `{"action":"halt"}`, `Unknown action "halt"`)
	refused("/state", `{"action":"skip"}`, "needs a member")
	refused("/state", `{"action":"pause","ignore":["clock_skew"]}`, "Only the action resume")
	refused("/state", `{"action":"pause"}`, "There has been no rollout")

	control := controlFile("9.0.0", "amd64")
	refused("/packages", "#!/bin/sh\n", "not a Debian package")
	refused("/packages", debianPackage(t, control)[:3000], "truncated")
	refused("/packages", debianPackage(t, strings.Replace(control, "incusd", "nginx", 1)), `The package is "nginx"`)
	refused("/packages", debianPackage(t, controlFile("../9", "amd64")), "no valid version")
	refused("/packages", debianPackage(t, strings.Replace(control, "Store-Format", "Other", 1)), "does not declare its store format")

	node2.rollouts.machine.ProgramSpace = 1000
	refused("", upgrade(amd64, arm64), "On node2, the directory of the daemon's program has room for")
	node2.rollouts.unusable = api.Errorf(api.BadRequest, "the hook is writable by other users")
	refused("", `{"action":"reboot"}`, "On node2, the hook is writable by other users")
	b.setPeer("node2", deadPeer{})
	refused("", `{"action":"reboot","members":["node3"]}`, `"node2" does not answer`)
	b.mustPropose(state.KindMemberLiveness, state.MemberLiveness{Changes: []state.LivenessChange{{ID: node2.store.id, Offline: true}}})
	before = b.all()
	refused("", `{"action":"reboot","members":["node3"],"allow_outage":true}`, "On node3, the turn would leave the voters without a quorum")
}

func TestUpgradeTakesABackupAndKeepsItsPackage(t *testing.T) {
	b, node2 := threeServers(t)
	node2.rollouts.machine.Build = "9.0.0"
	used, unused := b.uploadPackage("9.0.0", "amd64"), b.uploadPackage("9.0.1", "amd64")
	post := api.RolloutPost{Action: api.RolloutUpgrade, Packages: []string{used.ID}}
	r := metadata[api.Rollout](t, b.do(request{method: "POST", path: pathRollout, body: post}), 200)
	if !r.Held || r.Version != "9.0.0" || len(r.Members) != 2 {
		t.Errorf("started %+v, want a held upgrade without node2", r)
	}
	if info, err := os.Stat(strings.TrimPrefix(r.Backup, "node1:")); err != nil || info.Size() == 0 || info.Mode() != 0o600 {
		t.Errorf("the backup %q: %v, %v", r.Backup, info, err)
	}
	fetch := request{method: "GET", path: rollout.PathPackages + used.ID, cert: b.certificate("node2")}
	if w := b.do(fetch); fmt.Sprintf("%x", sha256.Sum256(w.Body.Bytes())) != used.SHA256 {
		t.Errorf("a member fetches %d %.100q", w.Code, w.Body)
	}
	w := b.do(request{method: "DELETE", path: pathRollout + "/packages/" + used.ID})
	if envelope(t, w).Error != "The rollout uses the package" {
		t.Errorf("the deletion of the package in use: %s", w.Body)
	}
	b.send("DELETE", pathRollout+"/packages/"+unused.ID, "", 200)
	b.send("DELETE", pathRollout+"/packages/"+unused.ID, "", 404)
	if files := b.packages(); len(files) != 1 {
		t.Errorf("the files are %q", files)
	}
}

func TestRebootOfTheOnlyVoterNeedsAllowOutage(t *testing.T) {
	start := request{method: "POST", path: pathRollout, body: `{"action":"reboot"}`}
	wantRefusal(t, newFixture(t).do(start), 400, api.NotClustered, "not clustered")
	b := newCluster(t, "node1")
	wantRefusal(t, b.do(start), 409, api.Conflict, "node1 is the only voter")
	b.send("POST", pathRollout, `{"action":"reboot","allow_outage":true}`, 200)
}

func TestDoctorPredictsLossesOnlyOnRequest(t *testing.T) {
	b, _ := threeServers(t)
	if d := get[api.Diagnosis](b, "/internal/cluster/doctor"); d.Losses != nil {
		t.Errorf("without the parameter: %+v", d.Losses)
	}
	if d := get[api.Diagnosis](b, "/internal/cluster/doctor?losses=true"); len(d.Losses) != 3 || !d.Losses[0].KeepsQuorum {
		t.Errorf("with three members: %+v", d.Losses)
	}
	b.setPeer("node2", deadPeer{})
	if d := get[api.Diagnosis](b, "/internal/cluster/doctor?losses=true"); len(d.Losses) != 2 || d.Losses[0].KeepsQuorum {
		t.Errorf("while node2 does not answer: %+v", d.Losses)
	}
}
