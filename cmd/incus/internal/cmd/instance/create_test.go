package instance_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// newInstance returns the request body for a new instance, with the given fields changed.
func newInstance(changes ...string) string {
	body := `{"architecture":"","config":{},"devices":{},"ephemeral":false,"profiles":null,"stateful":false,"description":"","name":"c1",` +
		`"source":{"type":"image","fingerprint":"fbc550ddf36b"},"instance_type":"","type":"container","start":false}`
	return strings.NewReplacer(changes...).Replace(body)
}

func TestCreateRequestReflectsTheFlags(t *testing.T) {
	variables := filepath.Join(t.TempDir(), "variables")
	if err := os.WriteFile(variables, []byte("# comment\r\nexport A=\"b c\"\r\n\r\nD=e\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	none := []string{`"config":{}`, `"config":{}`}
	for _, tt := range []struct {
		args, stdin, stdout string
		changes             []string
	}{
		{"create bb c1", "", "Creating c1\n", none},
		{"init bb c1 -q", "", "", none},
		{"launch bb c1 -e -t c1-m1", "", "Launching c1\n",
			[]string{`"start":false`, `"start":true`, `"ephemeral":false`, `"ephemeral":true`, `"instance_type":""`, `"instance_type":"c1-m1"`}},
		{"launch fbc550 c1", "", "Launching c1\n", []string{`"start":false`, `"start":true`}},
		{"create bb", "", "Creating the instance\nInstance name is: c1\n", []string{`"name":"c1"`, `"name":""`}},
		{"create bb -q", "", "Instance name is: c1\n", []string{`"name":"c1"`, `"name":""`}},
		{"create --empty c1 --no-profiles", "", "Creating c1\n",
			[]string{`"type":"image","fingerprint":"fbc550ddf36b"`, `"type":"none"`, `"profiles":null`, `"profiles":[]`}},
		{"create bb c1 -c user.a=1 -p web -p db --description new", "config: {user.a: 5, user.b: 2}\nprofiles: [x]", "Creating c1\n",
			[]string{`"config":{}`, `"config":{"user.a":"1","user.b":"2"}`, `"profiles":null`, `"profiles":["web","db"]`,
				`"description":""`, `"description":"new"`}},
		{"create bb c1 --environment-file " + variables, "", "Creating c1\n",
			[]string{`"config":{}`, `"config":{"environment.A":"b c","environment.D":"e"}`}},
		{"create bb c1 -n incusbr0 -s fast -d root,size=1GiB", "", "Creating c1\n",
			[]string{`"devices":{}`, `"devices":{"eth0":{"name":"eth0","network":"incusbr0","type":"nic"},"root":{"path":"/","pool":"fast","size":"1GiB","type":"disk"}}`}},
		{"create bb c1 -d root,size=1GiB -d root,user.x=1", "", "Creating c1\n",
			[]string{`"devices":{}`, `"devices":{"root":{"path":"/","pool":"default","size":"1GiB","type":"disk","user.x":"1"}}`}},
		{"create images:debian/13 c1", "", "Creating c1\n", []string{`"fingerprint":"fbc550ddf36b"`,
			`"alias":"debian/13","server":"https://images.linuxcontainers.org","protocol":"simplestreams","mode":"pull"`}},
	} {
		t.Run(tt.args, func(t *testing.T) {
			s := clitest.WithCreatableInstance(t)
			if diff := cmp.Diff(tt.stdout, s.MustRun(t, tt.stdin, strings.Fields(tt.args)...)); diff != "" {
				t.Errorf("-want +got of the output:\n%s", diff)
			}
			if diff := cmp.Diff(newInstance(tt.changes...), s.Body(t, "POST /1.0/instances")); diff != "" {
				t.Errorf("-want +got of the request:\n%s", diff)
			}
		})
	}
}

func TestCreateHonorsTheTargetMember(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.MustRun(t, "", "create", "bb", "c1", "--target", "@blue")
	s.WantRequests(t, "GET /1.0/images/aliases/bb", "GET /1.0/images/fbc550", "POST /1.0/instances?target=%40blue",
		"GET /1.0/operations/9e871762", "GET /1.0/instances/c1")
}

func TestCreateWarnsOfAMissingNetwork(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.Reply("GET /1.0/instances/c1", api.Instance{Name: "c1"})
	if !s.Run("", "launch", "bb", "c1") || !strings.HasPrefix(s.Stderr.String(), "The instance you are starting doesn't have any network attached to it.\n") {
		t.Errorf("exit code %d, stderr %q", s.ExitCode, &s.Stderr)
	}
}

func TestFailedCreateReportsTheCause(t *testing.T) {
	for args, want := range map[string]string{
		"create nope c1": "Error: Image \"nope\" not found\nHint: see incus image list; a public image needs the prefix of its remote, as in images:debian/13 or docker:nginx\n",
		"create r.example:5000/a/b:1 c1": "Error: The remote \"r.example\" doesn't exist\nHint: for an image in a registry, " +
			"run incus remote add NAME https://r.example:5000 --protocol oci, and use NAME:a/b:1\n",
		"create docker.io/a/b:1 c1": "Error: Image \"docker.io/a/b:1\" not found\n" +
			"Hint: that registry is the remote \"docker\", so use docker:a/b:1\n",
		"create bb c1 -n nope":              "Error: Failed loading network \"nope\": Network not found\n",
		"create bb c1 -s nope":              "Error: Failed loading storage pool \"nope\": Storage pool not found\n",
		"create bb c1 -d data,size=1GiB":    "Error: Cannot override config for device \"data\": Device not found in profile devices\n",
		"create bb c1 -d root":              "Error: Invalid device setting \"root\"\nHint: use DEVICE,KEY=VALUE: root,size=10GiB\n",
		"create bb c1 --vm":                 "Error: Asked for a VM but image is of type container\n",
		"create lab:bb c1 --force-local":    "Error: The remote \"lab\" doesn't exist\nHint: --force-local ignores the remotes in config.yml; an image with a tag needs its remote, as in docker:postgres:17\n",
		"init":                              "Error: Missing image name\nHint: to initialize this server: incus admin init\n",
		"create bb c1 -c novalue":           "Error: Invalid key=value configuration: novalue\n",
		"create bb c1 c2":                   "",
		"create bb c1 --environment-file /": "",
	} {
		t.Run(args, func(t *testing.T) {
			s := clitest.WithCreatableInstance(t)
			if s.Run("", strings.Fields(args)...) || want != "" && s.Stderr.String() != want {
				t.Errorf("exit code %d, stderr %q, want %q", s.ExitCode, &s.Stderr, want)
			}
			s.WantNoWrites(t)
		})
	}
	s := clitest.WithCreatableInstance(t)
	failed := clitest.SucceededTask("Creating instance")
	failed.StatusCode, failed.Err = api.Failure, "Failed creating instance record: Unknown configuration key: limits.nope"
	s.ReplyAsync("POST /1.0/instances", failed)
	s.MustFail(t, "Error: Failed creating instance record: Unknown configuration key: limits.nope\n", "", "create", "bb", "c1", "-c", "limits.nope=1")
}
