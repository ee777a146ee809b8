package instance_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// withCopySource returns a fake daemon with the instance c1, which can be copied.
func withCopySource(t *testing.T) *clitest.Shell {
	t.Helper()
	s := clitest.WithCreatableInstance(t)
	c1 := api.Instance{Name: "c1", Type: "container", InstancePut: api.InstancePut{
		Architecture: "x86_64", Profiles: []string{"default"}, Ephemeral: true, Devices: map[string]api.ConfigMap{},
		Config: api.ConfigMap{"volatile.base_image": "00ff", "volatile.uuid": "5d1c7a86", "user.a": "1"},
	}}
	s.Reply("GET /1.0/instances/c1", c1)
	s.Refuse("GET /1.0/instances/nope", 404, "Instance not found", nil)
	return s
}

func TestCopyRequestReflectsTheFlags(t *testing.T) {
	for args, changes := range map[string][]string{
		"copy c1 c2":                     nil,
		"cp c1 c2 -e":                    {`"ephemeral":false`, `"ephemeral":true`},
		"copy c1 c2 --stateless -q":      nil,
		"copy c1 local:c2 --mode relay":  nil,
		"copy c1 c2 --no-profiles":       {`["default"]`, `[]`},
		"copy c1 c2 -p web -p db":        {`["default"]`, `["web","db"]`},
		"copy c1 c2 -c user.a= -c x=1=2": {`"user.a":"1","volatile.base_image":"00ff"`, `"user.a":"","volatile.base_image":"00ff","x":"1=2"`},
		"copy c1 c2 -s fast":             {`"devices":{}`, `"devices":{"root":{"path":"/","pool":"fast","type":"disk"}}`},
		"copy c1 c2 -d root,type=none":   {`"devices":{}`, `"devices":{"root":{"type":"none"}}`},
		"copy c1 c2 -s fast -d root,size=1GiB": {
			`"devices":{}`, `"devices":{"root":{"path":"/","pool":"fast","size":"1GiB","type":"disk"}}`},
		"copy c1 c2 --instance-only --allow-inconsistent": {
			`"source":"c1"`, `"source":"c1","instance_only":true,"allow_inconsistent":true`},
	} {
		t.Run(args, func(t *testing.T) {
			s := withCopySource(t)
			if out := s.MustRun(t, "", strings.Fields(args)...); out != "" {
				t.Errorf("it says %q", out)
			}
			want := `{"architecture":"x86_64","config":{"user.a":"1","volatile.base_image":"00ff"},"devices":{},"ephemeral":false,"profiles":["default"],` +
				`"stateful":false,"description":"","name":"c2","source":{"type":"copy","source":"c1"},"instance_type":"","type":"container","start":false}`
			if diff := cmp.Diff(strings.NewReplacer(changes...).Replace(want), s.Body(t, "POST /1.0/instances")); diff != "" {
				t.Errorf("-want +got of the request:\n%s", diff)
			}
		})
	}
}

func TestCopyHonorsTargetMemberAndProject(t *testing.T) {
	s := withCopySource(t)
	server := api.Server{}
	server.Environment.ServerClustered = true
	s.Reply("GET /1.0", server)
	s.MustRun(t, "", "copy", "c1", "local:", "--target-project", "p2")
	s.WantRequests(t, "GET /1.0/instances/c1", "POST /1.0/instances?project=p2", "GET /1.0/operations/9e871762?project=p2")
	if body := s.Body(t, "POST /1.0/instances?project=p2"); !strings.Contains(body, `"name":"c1","source":{"type":"copy","source":"c1","project":"default"}`) {
		t.Errorf("it asks for %s", body)
	}
	s = withCopySource(t)
	s.Reply("GET /1.0", server)
	s.MustRun(t, "", "copy", "c1", "c2", "--target", "@blue")
	s.WantRequests(t, "GET /1.0", "GET /1.0/instances/c1", "POST /1.0/instances?target=%40blue", "GET /1.0/operations/9e871762")
}

func TestCopyRefreshKeepsIdentityAndPool(t *testing.T) {
	s := withCopySource(t)
	s.Reply("GET /1.0/instances/c2", api.Instance{Name: "c2", InstancePut: api.InstancePut{
		Config:  api.ConfigMap{"user.b": "1", "volatile.uuid": "c2c2"},
		Devices: map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "fast"}},
	}, ExpandedDevices: map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "fast"}}})
	s.ReplyAsync("PUT /1.0/instances/c2", clitest.SucceededTask("Updating instance"))
	s.MustRun(t, "", "copy", "c1", "c2", "--refresh")
	if body := s.Body(t, "POST /1.0/instances"); !strings.Contains(body, `"source":{"type":"copy","source":"c1","refresh":true}`) {
		t.Errorf("it asks for %s", body)
	}
	want := `{"architecture":"x86_64","config":{"user.a":"1","volatile.base_image":"00ff","volatile.uuid":"c2c2"},` +
		`"devices":{"root":{"path":"/","pool":"fast","type":"disk"}},"ephemeral":false,"profiles":["default"],"stateful":false,"description":""}`
	if diff := cmp.Diff(want, s.Body(t, "PUT /1.0/instances/c2")); diff != "" {
		t.Errorf("-want +got of the definition:\n%s", diff)
	}
}

func TestInvalidCopyIsRejectedBeforeAnyRequest(t *testing.T) {
	for args, want := range map[string]string{
		"copy c1":                            "You must specify a destination instance name",
		"copy c1 --target m2":                "You must specify a destination instance name",
		"copy local: c2":                     "You must specify a source instance name",
		"copy c1 c2 --target m2":             "To use --target, the destination remote must be a cluster",
		"copy c1/s1 c2 --instance-only":      "--instance-only can't be passed when the source is a snapshot",
		"copy c1/s1 c2 --refresh":            "--refresh can only be used with instances",
		"copy c1 c2 --refresh --no-profiles": "--no-profiles cannot be used with --refresh",
		"copy c1 lab:c2":                     "The remote \"lab\" doesn't exist",
		"copy nope c2":                       "Instance not found",
		"copy c1 c2 -c x":                    "Invalid key=value configuration: x",
		"copy c1 c2 -d data,size=1":          "Cannot override config for device \"data\": Device not found in profile devices",
	} {
		t.Run(args, func(t *testing.T) {
			s := withCopySource(t)
			if s.Run("", strings.Fields(args)...) || !strings.HasPrefix(s.Stderr.String(), "Error: "+want+"\n") {
				t.Errorf("exit code %d, stderr %q", s.ExitCode, &s.Stderr)
			}
			s.WantNoWrites(t)
		})
	}
}
