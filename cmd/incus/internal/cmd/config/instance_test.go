package config_test

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestInstanceIsConfigured(t *testing.T) {
	const data = `"data":{"path":"/mnt","source":"/opt","type":"disk"}`
	put := func(changes ...string) string {
		return strings.NewReplacer(changes...).Replace(`{"architecture":"x86_64","config":{"user.team":"b"},"devices":{` + data +
			`},"ephemeral":false,"profiles":["default"],"stateful":false,"description":"web"}`)
	}
	for _, tt := range []struct{ args, stdin, stdout, body string }{
		{"config get web1 user.team", "", "b\n", ""},
		{"config get local:web1 user.all", "", "\n", ""},
		{"config get web1 user.all -e", "", "yes\n", ""},
		{"config get web1 description -p", "", "web\n", ""},
		{"config get web1 ephemeral -p", "", "false\n", ""},
		{"config set web1 user.a=1 user.team=", "", "", put(`"user.team":"b"`, `"user.a":"1"`)},
		{"config set web1 user.a=-", "long\n", "", put(`"user.team"`, `"user.a":"long","user.team"`)},
		{"config set web1 -p description=x ephemeral=true", "", "", put(`"description":"web"`, `"description":"x"`, `"ephemeral":false`, `"ephemeral":true`)},
		{"config unset web1 user.team", "", "", put(`"user.team":"b"`, "")},
		{"config unset web1 description -p", "", "", put(`"description":"web"`, `"description":""`)},
		{"config edit web1", "config: {user.x: 5}", "", `{"architecture":"","config":{"user.x":"5"},"devices":null,"ephemeral":false,"profiles":null,"stateful":false,"description":""}`},
		{"config device list web1", "", "data\n", ""},
		{"config device show web1", "", "data:\n  path: /mnt\n  source: /opt\n  type: disk\n", ""},
		{"config device get web1 eth0 network", "", "incusbr0\n", ""},
		{"config device add web1 d2 disk path=/x", "", "Device d2 added to web1\n", put(data, `"d2":{"path":"/x","type":"disk"},`+data, data, data)},
		{"config device set web1 data path=/x", "", "", put("/mnt", "/x")},
		{"config device unset web1 data source", "", "", put(`"source":"/opt",`, "")},
		{"config device remove web1 data", "", "Device data removed from web1\n", put(data, "")},
		{"config device override web1 eth0 ipv4.address=10.77.0.50", "", "Device eth0 overridden for web1\n",
			put(data, data+`,"eth0":{"ipv4.address":"10.77.0.50","network":"incusbr0","type":"nic"}`)},
	} {
		t.Run(tt.args, func(t *testing.T) {
			s := clitest.WithConfiguredInstance(t)
			if diff := cmp.Diff(tt.stdout, s.MustRun(t, tt.stdin, strings.Fields(tt.args)...)); diff != "" {
				t.Errorf("-want +got of the output:\n%s", diff)
			}
			if tt.body == "" {
				s.WantNoWrites(t)
				return
			}
			if diff := cmp.Diff(tt.body, s.Body(t, "PUT /1.0/instances/web1")); diff != "" {
				t.Errorf("-want +got of the request:\n%s", diff)
			}
		})
	}
}

func TestInstanceIsShownAsYAML(t *testing.T) {
	want := `architecture: x86_64
config:
  user.team: b
devices:
  data:
    path: /mnt
    source: /opt
    type: disk
ephemeral: false
profiles:
  - default
stateful: false
description: web
`
	s := clitest.WithConfiguredInstance(t)
	if diff := cmp.Diff(want, s.MustRun(t, "", "config", "show", "web1")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	if got := s.MustRun(t, "", "config", "show", "web1", "-e"); !strings.Contains(got, "user.all: \"yes\"\n") || !strings.Contains(got, "  eth0:\n") {
		t.Errorf("got %s", got)
	}
}

func TestInvalidInstanceConfigIsExplained(t *testing.T) {
	const override = "Hint: incus config device override INSTANCE root KEY=VALUE\n"
	for args, want := range map[string]string{
		"config show web1 --target node2":     "Error: --target cannot be used with instances\n",
		"config unset web1 user.x":            "Error: Can't unset key 'user.x', it's not currently set\n",
		"config get web1 name -p":             "Error: The property \"name\" does not exist on the instance \"web1\"\nHint: valid values: architecture, description, ephemeral\n",
		"config device add web1 data disk":    "Error: The device already exists\nHint: choose another name, or change it: incus config device set\n",
		"config device override web1 data":    "Error: The device already exists\nHint: choose another name, or change it: incus config device set\n",
		"config device override web1 eth7":    "Error: The profile device doesn't exist\nHint: see incus config show web1 --expanded\n",
		"config device set web1 root size=1":  clitest.Golden(t, "device-set-profile.err") + override,
		"config device remove web1 root":      clitest.Golden(t, "device-remove-profile.err") + override,
		"config device remove web1 nope":      "Error: Device doesn't exist: nope\nHint: see incus config device list\n",
		"config set web1 -p ephemeral=rather": "Error: Invalid value for a boolean \"rather\"\nHint: use true or false\n",
	} {
		t.Run(args, func(t *testing.T) {
			s := clitest.WithConfiguredInstance(t)
			s.MustFail(t, want, "", strings.Fields(args)...)
			s.WantNoWrites(t)
		})
	}
}

func TestCompletionOffersServerAndInstanceKeys(t *testing.T) {
	s := clitest.WithConfiguredInstance(t)
	s.Reply("GET /1.0", map[string]any{"config": api.ConfigMap{"user.x": "1"}})
	s.Reply("GET /1.0/instances", []string{"/1.0/instances/web1"})
	for args, want := range map[string]string{"config get ": "user.x\nweb1\n", "config get web1 ": "user.team\n", "config unset web1 user.a ": "user.team\n"} {
		s.Run("", append([]string{"__complete"}, strings.Split(args, " ")...)...)
		if got, _, _ := strings.Cut(s.Stdout.String(), ":"); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}

func TestInstanceEditRoundTrips(t *testing.T) {
	s := clitest.WithConfiguredInstance(t)
	s.System.StdinIsTerminal = true
	s.System.RunEditor = func(_ context.Context, text []byte) ([]byte, error) {
		if !strings.Contains(string(text), "name: web1\n") {
			t.Errorf("the editor does not name the instance:\n%s", text)
		}
		return []byte(strings.Replace(string(text), "description: web", "description: shop", 1)), nil
	}
	s.MustRun(t, "", "config", "edit", "web1")
	requests := s.Requests()
	if request := requests[1]; request.IfMatch != "tag" || !strings.Contains(request.Body, `"description":"shop"`) {
		t.Errorf("got %+v", request)
	}
}
