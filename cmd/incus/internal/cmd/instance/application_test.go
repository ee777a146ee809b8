package instance_test

import (
	"net/http"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

// requireNotice runs a command, which must succeed with a text on stderr.
func requireNotice(t *testing.T, s *clitest.Shell, command, want string) {
	t.Helper()
	s.Run("", strings.Fields(command)...)
	if s.ExitCode != 0 || !strings.Contains(s.Stderr.String(), want) {
		t.Errorf("%s: exit code %d and stderr %q, want %q in it", command, s.ExitCode, &s.Stderr, want)
	}
}

func TestLaunchAndUpdateWarnOfAVOLUMEOnTheRootDisk(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	app := api.Instance{Name: "c1", Project: "default", Location: "m2"}
	app.Config = api.ConfigMap{api.ApplicationKey: "true", api.ApplicationVolumesKey: "/data"}
	app.ExpandedDevices = map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "fast"}}
	s.Reply("GET /1.0/instances/c1", app)
	updated := clitest.SucceededTask("Updating instance image")
	updated.Metadata = api.InstanceUpdateResult{Updated: true}.Metadata()
	s.ReplyAsync("POST /1.0/instances/c1/update", updated)
	requireNotice(t, s, "launch bb local:c1", "incus persist local:c1 /data\n")
	app.Config = api.ConfigMap{api.ApplicationKey: "true", api.ApplicationVolumesKey: "/data,/new"}
	s.Handle("POST /1.0/instances/c1/update", func(w http.ResponseWriter, _ *http.Request) {
		s.Reply("GET /1.0/instances/c1", app)
		clienttest.Async(w, updated)
	})
	requireNotice(t, s, "update local:c1", "incus persist local:c1 /new\n")
	if strings.Contains(s.Stderr.String(), "/data") {
		t.Errorf("the update warns of a VOLUME that the server has checked: %s", &s.Stderr)
	}
}

func TestLaunchSaysThatAnEphemeralJobHasTakenItsLogAlong(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	onTerminal(s)
	s.Refuse("POST /1.0/instances/c1/console", 404, "Instance not found", nil)
	requireNotice(t, s, "launch bb c1 --ephemeral --console", "c1 has already exited")
	s.Refuse("GET /1.0/instances/c1", 404, "Instance not found", nil)
	requireNotice(t, s, "launch bb c1 --ephemeral --console", "c1 has already exited")
}

func TestWaitForHealthFailsAfterACrash(t *testing.T) {
	s := clitest.NewShell(t)
	crashed := api.InstanceFull{State: &api.InstanceState{StatusCode: api.Stopped, LastExit: &api.InstanceExit{Code: 3}}}
	crashed.Name, crashed.Project, crashed.Config = "db", "default", api.ConfigMap{"volatile.last_state.crashed": "true"}
	s.Reply("GET /1.0/instances/db", crashed)
	const want = "Error: The instance has exited with code 3, and is not restarted\nHint: see its output: incus console db --show-log\n"
	s.MustFail(t, want, "", "wait", "db", "healthy", "--timeout", "5")
}

func TestListAddsTheHealthToTheStateExceptInCSV(t *testing.T) {
	s := clitest.Standalone(t, nil)
	healthy := api.InstanceFull{State: &api.InstanceState{Health: &api.InstanceHealth{Status: api.HealthHealthy}}}
	healthy.Name, healthy.Status = "db", "Running"
	s.Reply("GET /1.0/instances", []api.InstanceFull{healthy})
	for format, want := range map[string]string{"table": "| RUNNING (HEALTHY) |", "csv": "db,RUNNING,"} {
		if got := s.MustRun(t, "", "list", "-f", format); !strings.Contains(got, want) {
			t.Errorf("the format %s is %q", format, got)
		}
	}
}

func TestStartWarnsOfASecondWriterToAVOLUME(t *testing.T) {
	const warning = `c1 keeps its data on the volume "data", to which the running instance db writes too`
	for name, tt := range map[string]struct {
		path, otherSource string
		otherStatus       api.StatusCode
		warns             bool
	}{
		"same files":           {"/data", "data", api.Running, true},
		"stopped":              {"/data", "data", api.Stopped, false},
		"no VOLUME":            {"/database", "data", api.Running, false},
		"another subdirectory": {"/data", "data/two", api.Running, false},
	} {
		s := clitest.WithCreatableInstance(t)
		reply := func(name, source string, status api.StatusCode) {
			i := api.Instance{Name: name, Project: "default", StatusCode: status}
			i.Config = api.ConfigMap{api.ApplicationKey: "true", api.ApplicationVolumesKey: "/data"}
			i.ExpandedDevices = map[string]api.ConfigMap{"d": {"type": "disk", "path": tt.path, "pool": "fast", "source": source}}
			s.Reply("GET /1.0/instances/"+name, i)
		}
		reply("c1", "data/one", api.Running)
		reply("db", tt.otherSource, tt.otherStatus)
		s.Reply("GET /1.0/storage-pools/fast/volumes/custom/data", api.StorageVolume{UsedBy: []string{"/1.0/instances/c1", "/1.0/instances/db"}})
		s.ReplyAsync("PUT /1.0/instances/c1/state", clitest.SucceededTask("Starting instance"))
		for _, command := range []string{"start c1", "launch bb c1"} {
			s.Run("", strings.Fields(command)...)
			if s.ExitCode != 0 || strings.Contains(s.Stderr.String(), warning) != tt.warns {
				t.Errorf("%s, %s: exit code %d and stderr %q", name, command, s.ExitCode, &s.Stderr)
			}
		}
	}
}

func TestUnhealthyInstanceInTheListAndInATimeout(t *testing.T) {
	s := clitest.Standalone(t, nil)
	sick := api.InstanceFull{State: &api.InstanceState{Health: &api.InstanceHealth{Status: api.HealthUnhealthy, Failure: "refused"}}}
	sick.Name, sick.Status = "db", "Running"
	s.Reply("GET /1.0/instances", []api.InstanceFull{sick})
	for filter, want := range map[string]string{"status=unhealthy": "db\n", "state=HEALTHY": ""} {
		if got := s.MustRun(t, "", "list", filter, "-f", "csv", "-c", "n"); got != want {
			t.Errorf("%s lists %q", filter, got)
		}
	}
	s.Reply("GET /1.0/instances/db", sick)
	const want = `Error: Timeout for instance db for condition: healthy; it is RUNNING (UNHEALTHY), and its last probe has failed: "refused"`
	s.MustFail(t, want+"\nHint: check its state: incus info db\n", "", "wait", "db", "healthy", "--timeout", "1")
}

func TestLaunchExplainsMistakesWithFlags(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.Reply("GET /1.0/profiles/default", api.Profile{})
	dir := t.TempDir()
	clitest.WriteFiles(t, dir, map[string]string{"app.env": "A=b\nC\n"})
	for flag, want := range map[string]string{
		"-e A=b": "-c environment.NAME=VALUE", "--environment-file " + dir + "/app.env": `app.env": line 2`,
		"-p 80:80": "use --publish", "-v data:/data": "use --volume", "--publish 80": "Invalid port", "--volume ./a:/a": "use --file",
		"--volume a:/": "Invalid volume", "--file a": "Invalid file", "--file /missing:/a": "no such file",
	} {
		s.Run("", strings.Fields("launch bb c1 "+flag)...)
		if s.ExitCode == 0 || !strings.Contains(s.Stderr.String(), want) {
			t.Errorf("%s: exit code %d and stderr %q", flag, s.ExitCode, &s.Stderr)
		}
	}
	s.WantNoWrites(t)
}

func TestLaunchSaysWhatAnOlderServerWouldIgnore(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.Run("", "launch", "bb", "c1", "--", "serve")
	if s.ExitCode == 0 || !strings.Contains(s.Stderr.String(), "cannot replace the command") {
		t.Errorf("exit code %d and stderr %q", s.ExitCode, &s.Stderr)
	}
	s.WantNoWrites(t)
	requireNotice(t, s, "launch bb c1 -c environment.OPT=", "these are not set: OPT")
}
