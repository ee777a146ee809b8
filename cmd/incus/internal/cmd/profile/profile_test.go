package profile_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func withProfile(t *testing.T) *clitest.Shell {
	return clitest.WithResource(t, "/1.0/profiles/web", clitest.WebProfile())
}

func TestProfileIsCreatedChangedAndDeleted(t *testing.T) {
	const one, all = "/1.0/profiles/web", "/1.0/profiles"
	clitest.RunSteps(t, withProfile, []clitest.Step{
		{Args: "profile create web --description shop", Stdout: "Profile web created\n", Request: "POST " + all, Body: `{"config":{},"description":"shop","devices":null,"name":"web"}`},
		{Args: "profile create web --project shop", Stdin: "config: {user.n: 5}\ndevices: {eth0: {type: nic}}", Stdout: "Profile web created\n",
			Request: "POST " + all + "?project=shop", Body: `{"config":{"user.n":"5"},"description":"","devices":{"eth0":{"type":"nic"}},"name":"web"}`},
		{Args: "profile set web user.x=1", Request: "PUT " + one,
			Body: strings.Replace(clitest.DevicesBody(clitest.Eth0Device+","+clitest.RootDevice), `"jane"`, `"jane","user.x":"1"`, 1)},
		{Args: "profile unset web user.owner", Request: "PUT " + one,
			Body: strings.Replace(clitest.DevicesBody(clitest.Eth0Device+","+clitest.RootDevice), `"user.owner":"jane"`, "", 1)},
		{Args: "profile get web user.owner", Stdout: "jane\n", Request: "GET " + one},
		{Args: "profile get web description -p", Stdout: "shop\n", Request: "GET " + one},
		{Args: "profile edit web", Stdin: "description: new", Request: "PUT " + one, Body: `{"config":{},"description":"new","devices":null}`},
		{Args: "profile rename web site", Stdout: "Profile web renamed to site\n", Request: "POST " + one, Body: `{"name":"site"}`},
		{Args: "profile delete web", Stdout: "Profile web deleted\n", Request: "DELETE " + one},
		{Args: "profile copy web site", Stdout: "Profile site created\n", Request: "POST " + all, Body: strings.TrimSuffix(clitest.DevicesBody(clitest.Eth0Device+","+clitest.RootDevice), "}") + `,"name":"site"}`},
		{Args: "profile cp web local:site --target-project shop", Stdout: "Profile site created\n",
			Request: "POST " + all + "?project=shop", Body: strings.TrimSuffix(clitest.DevicesBody(clitest.Eth0Device+","+clitest.RootDevice), "}") + `,"name":"site"}`},
		{Args: "profile copy web site --refresh", Stdout: "Profile site created\n", Request: "POST " + all, Body: strings.TrimSuffix(clitest.DevicesBody(clitest.Eth0Device+","+clitest.RootDevice), "}") + `,"name":"site"}`},
		{Args: "profile copy web web --target-project shop --refresh", Request: "PUT " + one + "?project=shop", Body: clitest.DevicesBody(clitest.Eth0Device + "," + clitest.RootDevice)},
		{Args: "profile list -f csv", Stdout: "web,shop,0\n", Request: "GET " + all + "?recursion=1"},
		{Args: "profile list -f csv --all-projects", Stdout: "default,web,shop,0\n", Request: "GET " + all + "?all-projects=true&recursion=1"},
		{Args: "profile list -f csv --all-projects -c ne", Stdout: "web,default\n", Request: "GET " + all + "?all-projects=true&recursion=1"},
	})
}

func TestProfileShow(t *testing.T) {
	want := `config:
  user.owner: jane
description: shop
devices:
  eth0:
    network: br0
    type: nic
  root:
    path: /
    pool: local
    type: disk
name: web
used_by: []
project: default
`
	if diff := cmp.Diff(want, withProfile(t).MustRun(t, "", "profile", "show", "web")); diff != "" {
		t.Error(diff)
	}
}

func TestProfileDevices(t *testing.T) {
	const one = "/1.0/profiles/web"
	clitest.RunSteps(t, withProfile, []clitest.Step{
		{Args: "profile device add web eth1 nic network=br1 name=eth1", Stdout: "Device eth1 added to web\n", Request: "PUT " + one,
			Body: clitest.DevicesBody(clitest.Eth0Device + `,"eth1":{"name":"eth1","network":"br1","type":"nic"},` + clitest.RootDevice)},
		{Args: "profile device list web", Stdout: "eth0\nroot\n", Request: "GET " + one},
		{Args: "profile device show web", Stdout: "eth0:\n  network: br0\n  type: nic\nroot:\n  path: /\n  pool: local\n  type: disk\n", Request: "GET " + one},
		{Args: "profile device get web root pool", Stdout: "local\n", Request: "GET " + one},
		{Args: "profile device set web root size=5GiB pool=other", Request: "PUT " + one,
			Body: clitest.DevicesBody(clitest.Eth0Device + `,"root":{"path":"/","pool":"other","size":"5GiB","type":"disk"}`)},
		{Args: "profile device unset web root pool", Request: "PUT " + one, Body: clitest.DevicesBody(clitest.Eth0Device + `,"root":{"path":"/","type":"disk"}`)},
		{Args: "profile device remove web eth0", Stdout: "Device eth0 removed from web\n", Request: "PUT " + one, Body: clitest.DevicesBody(clitest.RootDevice)},
		{Args: "profile device rm web eth0 root", Stdout: "Device eth0, root removed from web\n", Request: "PUT " + one, Body: clitest.DevicesBody("")},
	})
	s := withProfile(t)
	s.MustFail(t, "Error: The device already exists\nHint: choose another name, or change it: incus profile device set\n", "",
		"profile", "device", "add", "web", "eth0", "nic")
	for _, args := range []string{"get web x y", "set web x y=z", "unset web x y", "remove web eth0 x"} {
		s.MustFail(t, "Error: Device doesn't exist: x\nHint: see incus profile device list\n", "", append([]string{"profile", "device"}, strings.Fields(args)...)...)
	}
	s.WantNoWrites(t)
	// A profile without devices may have null there.
	s.Reply("GET "+one, api.Profile{Name: "web"})
	s.MustRun(t, "", "profile", "device", "add", "web", "root", "disk")
	if got := s.Body(t, "PUT "+one); got != `{"config":{},"description":"","devices":{"root":{"type":"disk"}}}` {
		t.Errorf("sent %s", got)
	}
}
