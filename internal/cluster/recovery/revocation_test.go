package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// backupWith returns a backup with the given projects, settings and clients. A client is NAME, or NAME:PROJECT:... if restricted.
func backupWith(t *testing.T, projects string, settings map[string]string, clients string) []byte {
	t.Helper()
	tables, now := state.New(), time.Now()
	must := func(kind string, body any) {
		t.Helper()
		if err := apply(tables, tables.View().Index()+1, 1, now, kind, body); err != nil {
			t.Fatal(err)
		}
	}
	must(state.KindClusterInit, state.ClusterInit{ClusterID: "c", Member: state.Member{ID: "m", Fingerprint: "f", CommandVersion: 5}})
	must(state.KindConfigSet, state.ConfigSet{Set: settings})
	for name := range strings.FieldsSeq(projects) {
		must(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: name}})
	}
	for client := range strings.FieldsSeq(clients) {
		parts := strings.Split(client, ":")
		c := state.Certificate{Fingerprint: parts[0], Type: api.CertificateClient, Restricted: len(parts) > 1, Projects: parts[1:]}
		must(state.KindCertificateAdd, state.CertificateAdd{Certificate: c})
	}
	var out bytes.Buffer
	if err := WriteBackup(&out, tables.View(), now); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestEarlierBackupGrantsOnlyWhatTheLaterOneStillDoes(t *testing.T) {
	authority := map[string]string{state.TrustAuthority: "true"}
	both := map[string]string{state.TrustAuthority: "true", state.TrustPassword: "hash"}
	for _, test := range []struct {
		name, earlier, later, want string
		earlierKeys, laterKeys     map[string]string
		wantKeys                   state.AccessKeys
	}{
		{name: "removed", earlier: "jane joe:a", later: "jane", want: "jane"},
		{name: "restricted", earlier: "jane", later: "jane:a:new", want: "jane:a"},
		{name: "other projects", earlier: "joe:a:b", later: "joe:b:default", want: "joe:b"},
		{name: "added and widened", earlier: "joe:a", later: "jane joe tom:a", want: "joe:a"},
		{name: "keys unset", earlierKeys: both, later: "tom:a"},
		{name: "keys set", laterKeys: both},
		{name: "keys kept", earlierKeys: both, laterKeys: both, wantKeys: state.AccessKeys{Password: "hash", Authority: true}},
		{
			name: "the authority's client restricted", earlierKeys: authority, laterKeys: authority, later: "jane tom:a:new", want: "tom:a",
			wantKeys: state.AccessKeys{Authority: true},
		},
		{
			name: "the authority's tenant removed", earlierKeys: authority, laterKeys: authority, earlier: "jane tom:a", want: "tom:",
			wantKeys: state.AccessKeys{Authority: true},
		},
	} {
		later := bytes.NewReader(backupWith(t, "a b new", test.laterKeys, test.later))
		revised, _, err := CarryRevocations(backupWith(t, "a b", test.earlierKeys, test.earlier), later)
		if err != nil {
			t.Fatalf("%s: %v", test.name, err)
		}
		_, tables, err := ReadBackup(bytes.NewReader(revised))
		if err != nil {
			t.Fatal(err)
		}
		var clients []string
		for _, c := range tables.View().Certificates() {
			if c.Restricted {
				clients = append(clients, fmt.Sprint(c.Fingerprint, ":", strings.Join(c.Projects, ":")))
			} else {
				clients = append(clients, c.Fingerprint)
			}
		}
		if got, keys := strings.Join(clients, " "), tables.View().AccessKeys(); got != test.want || keys != test.wantKeys {
			t.Errorf("%s: got %q and %+v", test.name, got, keys)
		}
	}
}

func TestEarlierBackupLosesTheWithdrawnPermissionsOfAProject(t *testing.T) {
	const privilege, proxy, paths = "restricted.containers.privilege", "restricted.devices.proxy", "restricted.devices.disk.paths"
	const profiles, access = state.ProjectFeatureProfiles, "restricted.networks.access"
	with := func(config map[string]string) []byte {
		config[profiles] = "true"
		_, tables, err := ReadBackup(bytes.NewReader(backupWith(t, "", nil, "")))
		if err == nil {
			body := state.ProjectCreate{Project: state.Project{Name: "shop", Config: config}}
			err = apply(tables, tables.View().Index()+1, 1, time.Now(), state.KindProjectCreate, body)
		}
		var out bytes.Buffer
		if err := errors.Join(err, WriteBackup(&out, tables.View(), time.Now())); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	earlier := with(map[string]string{privilege: "allow", proxy: "allow", paths: "/srv"})
	later := with(map[string]string{"restricted": "true", access: "br0", proxy: "allow", paths: "/srv/shop", "restricted.devices.usb": "allow"})
	revised, warnings, err := CarryRevocations(earlier, bytes.NewReader(later))
	if err != nil {
		t.Fatal(err)
	}
	_, tables, err := ReadBackup(bytes.NewReader(revised))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{profiles: "true", "restricted": "true", access: "br0", proxy: "allow", paths: "/srv"}
	if p, _ := tables.View().Project("shop"); !maps.Equal(p.Config, want) {
		t.Errorf("the project has %v", p.Config)
	}
	if len(warnings) != 2 || strings.Count(strings.Join(warnings, ""), `project "shop"`) != 2 {
		t.Errorf("the warnings are %q", warnings)
	}
}
