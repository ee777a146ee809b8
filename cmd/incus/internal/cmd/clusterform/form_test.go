package clusterform

import (
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

const formFileText = `
initiator: micro01
initiator_address: 10.0.0.1
session_passphrase: correct horse battery staple
lookup_timeout: 60
systems:
- name: micro01
  storage: {local: {path: /dev/sdb, wipe: true}}
- name: micro02
  address: 10.0.0.2
  storage: {local: {path: /dev/sdc}}
- name: micro03
  member_config: [{entity: network, name: up, key: parent, value: eth1}]
`

// The file may use MicroCloud's keys.
func TestFormFileIsParsed(t *testing.T) {
	f, err := parseFormFile([]byte(formFileText))
	if err != nil {
		t.Fatal(err)
	}
	s := &participant{app: &cli.App{System: &cli.System{Statfs: func(string) (string, uint64) { return "", 0 }, Getenv: func(string) string { return "" }}}, name: "micro01"}
	s.server = &api.Server{Environment: api.ServerEnvironment{StorageSupportedDrivers: []api.StorageDriverInfo{{Name: "dir"}, {Name: "btrfs"}}}}
	own, _ := f.system("MICRO01")
	h := s.newInitiator(f, own)
	if !slices.Equal(h.expect, []string{"micro02", "micro03"}) {
		t.Errorf("it expects %q", h.expect)
	}
	if len(h.plan.StoragePools) != 1 {
		t.Fatalf("the pools are %+v", h.plan.StoragePools)
	}
	pool := h.plan.StoragePools[0]
	if pool.Name != "local" || pool.Driver != "btrfs" || pool.Config["source"] != "/dev/sdb" || pool.Config["source.wipe"] != "true" {
		t.Errorf("the pool is %+v", pool)
	}
	if got := h.memberConfig["micro02"]; len(got) != 1 || got[0].Value != "/dev/sdc" {
		t.Errorf("micro02 gets %+v", got)
	}
	if got := h.memberConfig["micro03"]; len(got) != 1 || got[0].Entity != "network" {
		t.Errorf("micro03 gets %+v", got)
	}
}

func TestFormFileErrorsNameTheInvalidKey(t *testing.T) {
	change := func(old, new string) string { return strings.Replace(formFileText, old, new, 1) }
	for name, tt := range map[string]struct{ text, want string }{
		"unknown key":        {change("lookup_timeout", "lookup_time"), `unknown key "lookup_time"`},
		"of another product": {formFileText + "ceph: {internal_network: 10.0.0.0/24}\n", `unknown key "ceph"`},
		"no passphrase":      {change("session_passphrase: correct horse battery staple", ""), "session_passphrase is missing"},
		"no initiator":       {change("initiator: micro01", ""), "initiator is missing"},
		"one name twice":     {change("name: micro03", "name: Micro02"), `"Micro02" is listed more than once`},
		"no name":            {change("name: micro03", "name: no name"), `"no name"`},
		"no address":         {change("10.0.0.2", "10.0.0.2:99999"), `the address "10.0.0.2:99999"`},
		"no subnet":          {formFileText + "lookup_subnet: 10.0.0.0\n", "lookup_subnet"},
		"a pool without one": {formFileText + "storage_pools: [{driver: dir}]\n", "storage_pools"},
	} {
		if _, err := parseFormFile([]byte(tt.text)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A joiner's name is printed on the administrator's terminal.
func TestTextFromPeersIsSanitized(t *testing.T) {
	if got := sanitize("a\x1b[2Jb\nc\u202e"); strings.ContainsAny(got, "\x1b\n\u202e") {
		t.Errorf("%q", got)
	}
}
