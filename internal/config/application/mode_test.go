package application

import (
	"strings"
	"testing"
)

func TestModeFollowsTheKeysAndTheCommand(t *testing.T) {
	for _, c := range []struct {
		command, defaults, terminal, init string
		want                              Mode
	}{
		{"nginx", "", "", "", Mode{Terminal: true, Init: true}},
		{"nginx", "legacy", "false", "", Mode{Init: true}},
		{"nginx", "docker", "", "", Mode{Docker: true}},
		{"nginx", "docker", "", "true", Mode{Docker: true, Init: true}},
		{"/bin/bash -l", "docker", "", "", Mode{Docker: true, Terminal: true, Init: true}},
		{"busybox sh", "docker", "", "false", Mode{Docker: true, Terminal: true}},
		{"sh -c nginx", "docker", "", "", Mode{Docker: true}},
		{"env", "docker", "", "", Mode{Docker: true}},
	} {
		got, err := ModeOf(strings.Fields(c.command), map[string]string{DefaultsKey: c.defaults, TerminalKey: c.terminal, InitKey: c.init})
		if err != nil || got != c.want {
			t.Errorf("%+v: got %+v, %v", c, got, err)
		}
	}
	for _, key := range []string{DefaultsKey, TerminalKey, InitKey} {
		if _, err := ModeOf(nil, map[string]string{key: "maybe"}); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s=maybe: %v", key, err)
		}
	}
}

func FuzzParseHosts(f *testing.F) {
	for _, seed := range []string{"db=192.0.2.1, six:2001:db8::1", "db", "a#b=192.0.2.1", "db=fe80::1%a#b", "db=1.2"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		hosts, _ := ParseHosts(value)
		for _, host := range hosts {
			if host.Name == "" || !host.Address.IsValid() || strings.ContainsAny(host.Name+host.Address.String(), " \t\n#") {
				t.Errorf("%q gives %+v", value, host)
			}
		}
	})
}
