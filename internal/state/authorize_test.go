package state

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"incusd/api"
)

// A declaration does not compile without a policy, so it is enough that each kind has a declaration.
func TestEveryCommandKindIsDeclared(t *testing.T) {
	files, _ := filepath.Glob("*.go")
	kinds := len(objectCommands()) // an ObjectKind derives its kinds from its name
	for _, name := range files {
		code, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range regexp.MustCompile(`(?m)^(?:const |\t)Kind\w+ += "(.+)"`).FindAllSubmatch(code, -1) {
			kinds++
			if _, ok := commands[string(found[1])]; !ok {
				t.Errorf("%s: %s is not declared, or the file's declarations are missing from commands", name, found[1])
			}
		}
	}
	if kinds != len(commands) {
		t.Errorf("%d commands are declared, but there are %d Kind constants", len(commands), kinds)
	}
}

// newAuthorizedCluster returns a cluster with two members and with clients of each sort.
func newAuthorizedCluster(t *testing.T) *world {
	w := newCluster(t)
	w.join("id2", "node2", "fp2")
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web", Config: map[string]string{ProjectFeatureProfiles: "true"}}})
	for fingerprint, c := range map[string]Certificate{
		"admin": {Type: api.CertificateClient}, "web": {Type: api.CertificateClient, Restricted: true, Projects: []string{"web"}},
		"prometheus": {Type: api.CertificateMetrics}, "gone": {Type: api.CertificateClient},
	} {
		c.Fingerprint, c.Name, c.PEM = fingerprint, fingerprint, "pem"
		w.must(KindCertificateAdd, CertificateAdd{Certificate: c})
	}
	w.must(KindCertificateRemove, CertificateRemove{Fingerprint: "gone"})
	w.join("id3", "node3", "fp3")
	w.must(KindMemberRemove, MemberRemove{ID: "id3", Force: true})
	w.must(KindMemberLeave, MemberLeave{ID: "id3"})
	return w
}

// tables returns all tables except the remembered requests.
func (w *world) tables() string {
	w.t.Helper()
	lines := bytes.Split(persist(w.t, w.s.View()), []byte("\n"))
	return string(bytes.Join(slices.DeleteFunc(lines, func(line []byte) bool {
		return bytes.HasPrefix(line, []byte(`{"table":"request"`)) || !bytes.HasPrefix(line, []byte(`{"table"`))
	}), []byte("\n")))
}

// A requestor that has lost the rights with which the call began changes nothing, by any kind of command.
func TestRevokedRequestorIsRejected(t *testing.T) {
	w := newAuthorizedCluster(t)
	before := w.tables()
	for who, cmd := range map[string]Command{
		"a client that was removed":               {Requestor: &api.EventRequestor{Protocol: "tls", Username: "gone"}},
		"a metrics certificate":                   {Requestor: &api.EventRequestor{Protocol: "tls", Username: "prometheus"}},
		"an administrator whose token ended":      {Requestor: &api.EventRequestor{Protocol: "tls", Username: "admin"}, Standing: api.Standing{Until: w.now}},
		"an administrator until it was limited":   {Requestor: &api.EventRequestor{Protocol: "tls", Username: "web"}, Standing: api.Standing{Admin: true}},
		"a client of an authority, by itself":     {Requestor: &api.EventRequestor{Protocol: "tls-authority", Username: "signed"}},
		"a server that was removed":               {Requestor: &api.EventRequestor{Protocol: "cluster", Username: "fp3"}},
		"a process on it":                         {Requestor: &api.EventRequestor{Protocol: "unix", Username: "root"}, Origin: "id3"},
		"a process on it, by a member":            {Requestor: &api.EventRequestor{Protocol: "unix", Username: "root"}, Origin: "id1", Standing: api.Standing{Via: "fp3"}},
		"an administrator by a member that left":  {Requestor: &api.EventRequestor{Protocol: "tls", Username: "admin"}, Standing: api.Standing{Via: "fp3"}},
		"an unauthenticated client":               {Requestor: &api.EventRequestor{Address: "192.0.2.1"}},
		"who is known in a way that nobody knows": {Requestor: &api.EventRequestor{Protocol: "oidc", Username: "admin"}},
	} {
		for _, kind := range slices.Sorted(maps.Keys(commands)) {
			if slices.Contains([]string{KindTokenClaim, KindTokenRedeem, KindTokenGrant, KindPasswordAttempt}, kind) {
				continue // the secret alone is enough
			}
			w.asked++
			cmd.Kind, cmd.Version, cmd.Time, cmd.Request, cmd.Body = kind, 1, w.now, fmt.Sprintf("r%d", w.asked), json.RawMessage(`{}`)
			if res := w.entry(cmd)[0]; res.Err == nil || res.Err.Reason != api.NotAuthorized || res.Err.Message != "not authorized any more" {
				t.Errorf("%s: %s is answered %v", who, kind, res.Err)
			}
			if len(w.events) != 0 {
				t.Errorf("%s: %s has events", who, kind)
			}
		}
	}
	if w.tables() != before {
		t.Errorf("something has changed:\n%s\nbefore:\n%s", w.tables(), before)
	}
}

func TestAuthorizedRequestorIsAccepted(t *testing.T) {
	w := newAuthorizedCluster(t)
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{"core.trust_ca_certificates": "yes"}})
	later := w.now.Add(time.Second)
	for who, cmd := range map[string]Command{
		"an administrator":           {Requestor: &api.EventRequestor{Protocol: "tls", Username: "admin"}, Standing: api.Standing{Until: later, Admin: true}},
		"one by a member":            {Requestor: &api.EventRequestor{Protocol: "tls", Username: "admin"}, Standing: api.Standing{Via: "fp2", Admin: true}},
		"a client of the authority":  {Requestor: &api.EventRequestor{Protocol: "tls-authority", Username: "signed"}, Standing: api.Standing{Admin: true}},
		"a member":                   {Requestor: &api.EventRequestor{Protocol: "cluster", Username: "fp2"}, Standing: api.Standing{Admin: true}},
		"a process on it":            {Requestor: &api.EventRequestor{Protocol: "unix", Username: "root"}, Origin: "id2", Standing: api.Standing{Admin: true}},
		"a process on it, elsewhere": {Requestor: &api.EventRequestor{Protocol: "unix", Username: "root"}, Origin: "id1", Standing: api.Standing{Via: "fp2", Admin: true}},
		"the cluster itself":         {},
	} {
		w.asked++
		cmd.Kind, cmd.Version, cmd.Time, cmd.Request = KindConfigSet, 1, w.now, fmt.Sprintf("r%d", w.asked)
		cmd.Body = json.RawMessage(fmt.Sprintf(`{"set":{"user.x":"%d"}}`, w.asked))
		if res := w.entry(cmd)[0]; res.Err != nil {
			t.Errorf("%s is refused: %v", who, res.Err)
		}
	}
	// A client for which the authority vouches, but which the trust store restricts, has only the rights in the trust
	// store.
	w.by = &api.EventRequestor{Protocol: "tls-authority", Username: "web"}
	w.says(api.NotAuthorized, "Certificate is restricted", KindConfigSet, ConfigSet{Set: map[string]string{"user.x": "y"}})
}

func TestRestrictedClientChangesOnlyItsOwnCertificate(t *testing.T) {
	w := newAuthorizedCluster(t)
	w.by = &api.EventRequestor{Protocol: "tls", Username: "web"}
	own, _ := w.s.View().Certificate("web")
	more, next := *own, *own
	more.Projects = []string{"web", "default"}
	next.Fingerprint, next.PEM = "web2", "pem2"
	w.says(api.NotAuthorized, "Only the certificate can be changed", KindCertificateUpdate, CertificateUpdate{Fingerprint: "web", Certificate: more})
	w.says(api.NotAuthorized, "Certificate cannot be changed", KindCertificateUpdate, CertificateUpdate{Fingerprint: "admin", Certificate: next})
	w.says(api.NotAuthorized, "Certificate cannot be deleted", KindCertificateRemove, CertificateRemove{Fingerprint: "admin"})
	w.says(api.NotAuthorized, "Certificate is restricted", KindCertificateAdd, certBody("ab"))
	w.must(KindCertificateUpdate, CertificateUpdate{Fingerprint: "web", Certificate: next})
	w.says(api.NotAuthorized, "not authorized any more", KindCertificateRemove, CertificateRemove{Fingerprint: "web2"})
	w.by = &api.EventRequestor{Protocol: "tls", Username: "web2"}
	w.must(KindCertificateRemove, CertificateRemove{Fingerprint: "web2"})
}

// An evacuation can end even if the administrator who began it has lost that right.
func TestMaintenanceFinishesAfterRevocation(t *testing.T) {
	w := newAuthorizedCluster(t)
	admin := &api.EventRequestor{Protocol: "tls", Username: "admin"}
	w.by = admin
	w.must(KindMemberMaintenance, MemberMaintenance{ID: "id2", To: MaintenanceEvacuating})
	w.by = nil
	w.must(KindCertificateRemove, CertificateRemove{Fingerprint: "admin"})
	w.by = admin
	w.must(KindMemberMaintenance, MemberMaintenance{ID: "id2", From: MaintenanceEvacuating, To: MaintenanceEvacuated})
	w.refused(api.NotAuthorized, KindMemberMaintenance, MemberMaintenance{ID: "id2", From: MaintenanceEvacuated, To: MaintenanceRestoring})
}

// Members of the first build follow the rules of that build, and can read every field that they get.
func TestAuthorizationStartsWhenAllMembersSupportIt(t *testing.T) {
	w := clusterAtVersion(t, 1)
	w.must(KindCertificateAdd, certBody("ab"))
	w.must(KindCertificateRemove, CertificateRemove{Fingerprint: "ab"})
	w.by = &api.EventRequestor{Protocol: "tls", Username: "ab"}
	w.must(KindGroupCreate, GroupCreate{Group: Group{Name: "g"}})
	w.refused(api.NotAuthorized, KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "p"}})

	cmd := Command{Kind: KindGroupDelete, Version: 1, Time: start, Requestor: w.by, Standing: api.Standing{Until: start, Via: "fp2", Admin: true}, Body: json.RawMessage(`{"name":"g"}`)}
	data, err := EncodeEntry([]Command{cmd})
	if err != nil {
		t.Fatal(err)
	}
	golden(t, filepath.Join("command", "group.delete.v1-standing.json"), data)
	old := cmd
	if Fit(&old, w.s.View()); old.Standing != (api.Standing{}) {
		t.Errorf("an older member is sent %+v", old.Standing)
	}
	w.by = nil
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 2, Members: []string{"id1"}})
	if Fit(&cmd, w.s.View()); cmd.Standing.Via != "fp2" {
		t.Errorf("it lost %+v", cmd.Standing)
	}
}
