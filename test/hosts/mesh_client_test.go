package hosts

import (
	"errors"
	"strings"
	"testing"
)

//test:long
func TestMeshIsFormedAndDiagnosed(t *testing.T) {
	i := newInternet(t)
	one, two := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12")
	const file = `
initiator: one
initiator_address: 203.0.113.11
session_passphrase: maple orbit violin cactus
config: {cluster.mesh: true}
networks: [{name: net0, type: bridge, config: {bridge.mode: overlay}}]
systems: [{name: one}, {name: two}]
`
	if printed, errs := form([]*host{one, two}, file, "--preseed"); errors.Join(errs...) != nil {
		t.Fatalf("%v\n%s", errs, strings.Join(printed, "\n"))
	}
	one.await("incus cluster mesh -f csv", `^one,two,UP,203.0.113.12:8443,[\d.]+ ms$`)
	one.awaitTunnels(2, 1350)

	const drop = `nft 'add table inet admin; add chain inet admin input { type filter hook input priority 0; }; flush chain inet admin input;
		add rule inet admin input udp dport `
	const doctor = "incus cluster doctor || true"
	two.sh(drop+"4789 drop'", "")
	one.await(doctor, `(?s)UDP\s+port\s+4789.*mesh's\s+interfaces`)
	two.sh(drop+"8443 drop'", "")
	one.await("incus cluster mesh -f csv -c s", "^DOWN$")
	one.await(doctor, `(?s)mesh\s+is\s+down\s+between.*open\s+UDP\s+port\s+8443`)
	if said := one.sh(doctor, ""); strings.Contains(said, "4789") {
		t.Errorf("the doctor blames the tunnel's port:\n%s", said)
	}
}

//test:long
func TestMeshAdmitsAPublicServerByTheDialogue(t *testing.T) {
	i := newInternet(t)
	home, cloud := i.lan("router", "203.0.113.2", keepsPorts).server("home", "192.168.1.11"), i.server("cloud", "203.0.113.7")
	home.feed("config: {core.https_address: '192.168.1.11:8443', cluster.mesh: true}\ncluster: {enabled: true, server_name: home}",
		"admin", "init", "--preseed")
	token := home.sh("incus cluster add -q cloud --witness --address 203.0.113.7", "")
	cloud.feed("yes\n203.0.113.7\nyes\n"+token+"\nyes\nno\n", "admin", "init")
	cloud.await("incus cluster mesh -f csv -c se", "^UP,203.0.113.(7|2):8443$")
}
