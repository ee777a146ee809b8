package instance_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func withMovable(t *testing.T, status api.StatusCode) *clitest.Shell {
	t.Helper()
	s := clitest.WithInstanceStates(t)
	s.Reply("GET /1.0/instances/halt", api.Instance{Name: "halt", Project: "default", StatusCode: status, InstancePut: api.InstancePut{
		Devices: map[string]api.ConfigMap{"root": {"type": "disk"}},
	}})
	return s
}

func TestMoveRequestReflectsTheFlags(t *testing.T) {
	for args, want := range map[string]string{
		"move halt rest": `{"name":"rest","migration":false}`,
		"move halt -s fast --stateless --refresh":    `{"name":"halt","migration":true,"refresh":true,"pool":"fast","project":"default"}`,
		"move halt --target-project p --no-profiles": `{"name":"halt","migration":true,"project":"p","Profiles":[]}`,
		"mv halt rest -c user.a= -d root,size=1GiB":  `{"name":"rest","migration":true,"project":"default","Config":{"user.a":""},"Devices":{"root":{"size":"1GiB","type":"disk"}}}`,
	} {
		s := withMovable(t, api.Stopped)
		s.MustRun(t, "", strings.Fields(args)...)
		if got := s.Body(t, "POST /1.0/instances/halt"); got != want {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}
