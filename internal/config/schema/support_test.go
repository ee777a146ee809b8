package schema

import (
	"strings"
	"testing"

	"incusd/api"
)

// parseSettings parses space-separated KEY=VALUE pairs.
func parseSettings(text string) map[string]string {
	settings := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(pair, "=")
		settings[key] = value
	}
	return settings
}

func zfsPools(string) string { return "zfs" }

func TestDeviceWarnsExactlyIfItBlocksTheStart(t *testing.T) {
	t.Parallel()
	const root = "type=disk path=/ pool=p "
	for text, want := range map[string]string{
		root + "readonly=false recursive=false shift=false attached=true required=true": "",
		root + "optional=false":                    "",
		root + "readonly=true":                     "readonly",
		root + "required=false":                    "required",
		root + "attached=no":                       "attached",
		root + "raw.mount.options=noatime":         "raw.mount.options",
		"type=disk path=/x source=/x readonly=yes": "",
		"type=nic nictype=bridged parent=br0":      "",
		"type=nic nictype=routed":                  "nictype",
		"type=nic network=br0 vlan=5":              "vlan",
		"type=gpu":                                 "type",
	} {
		device := parseSettings(text)
		if got := BlockingOption(device); got != want {
			t.Errorf("%s is blocked by %q, want %q", text, got, want)
		}
		got := InstanceWarnings(api.ProfilePut{}, api.ProfilePut{Devices: map[string]api.ConfigMap{"d": device}}, typeOf, zfsPools)
		if want == "" && len(got) != 0 || want != "" && (len(got) != 1 || !strings.Contains(got[0], `"`+want+`" prevents containers from starting`)) {
			t.Errorf("%s warns %q, want a warning about %q", text, got, want)
		}
	}
}

func TestConditionalKeysWarnOnlyWhenTheyDoNotWork(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ before, after, want string }{
		{"", "limits.cpu=2", ""},
		{"", "limits.cpu=sockets=2", `"limits.cpu" prevents containers from starting`},
		{"", "security.idmap.size=70000 security.idmap.isolated=true", ""},
		{"", "security.idmap.base=2000000", `"security.idmap.base" has no effect`},
		{"security.idmap.size=70000 security.idmap.isolated=true", "security.idmap.size=70000", `"security.idmap.size" has no effect`},
		{"security.idmap.size=70000", "security.idmap.size=70000 user.a=1", ""},
	} {
		before, after := api.ProfilePut{Config: parseSettings(c.before)}, api.ProfilePut{Config: parseSettings(c.after)}
		got := strings.Join(InstanceWarnings(before, after, typeOf, zfsPools), "\n")
		if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("from %q to %q: %q, want %q", c.before, c.after, got, c.want)
		}
	}
}
