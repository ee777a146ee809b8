package state

import (
	"fmt"
	"strings"
	"testing"

	"incusd/api"
)

func (w *world) meshKey(seed string) string {
	return InvitedIdentity(w.s.View().MeshPrefix(), seed).PublicKey
}

func (w *world) enableMesh() {
	w.t.Helper()
	keys := map[string]MeshKeys{}
	for _, m := range w.s.View().Members() {
		keys[m.ID] = MeshKeys{Key: w.meshKey(m.ID)}
	}
	w.must(KindMeshReport, MeshReport{Keys: keys})
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{MeshEnabled: "true"}})
}

func (w *world) tunnel(member string) string {
	o, _ := w.s.View().Overlay("br0")
	return o.Tunnels[member].Address
}

func TestMeshNeedsADistinctKeyOfEveryMember(t *testing.T) {
	w := withOverlay(t)
	w.refused(api.Conflict, KindConfigSet, ConfigSet{Set: map[string]string{MeshEnabled: "true"}})
	w.refused(api.BadRequest, KindMeshReport, MeshReport{Keys: map[string]MeshKeys{"id2": {Key: "short"}}})
	w.enableMesh()
	w.refused(api.Conflict, KindMeshReport, MeshReport{Keys: map[string]MeshKeys{"id2": {Key: w.meshKey("id2"), Next: w.meshKey("id3")}}})
}

func TestTunnelsMoveToTheMeshWithoutAReportAndStayThere(t *testing.T) {
	w := withOverlay(t)
	plain := OverlayReport{NetworkID: "br0", MemberID: "id2", Tunnel: Tunnel{Address: "2001:db8::2", MTU: 1500}}
	w.must(KindOverlayReport, plain)
	w.enableMesh()
	w.must(KindOverlayReport, plain)
	view := w.s.View()
	for _, m := range view.Members() {
		if want := MeshAddress(view.MeshPrefix(), m.Number).String(); w.tunnel(m.ID) != want {
			t.Errorf("%s has the tunnel %q, want %s", m.Name, w.tunnel(m.ID), want)
		}
	}
	if e, _ := view.Entity("br0"); view.OverlayMTU(e) != 1350 {
		t.Errorf("the MTU is %d", view.OverlayMTU(e))
	}
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{MeshEnabled: "false"}})
	w.must(KindOverlayReport, plain)
	if w.tunnel("id2") != plain.Tunnel.Address {
		t.Errorf("without the mesh, the tunnel is %q", w.tunnel("id2"))
	}
}

func TestTunnelAddressesCannotTakeAnOverlayOffTheMesh(t *testing.T) {
	w := withOverlay(t)
	e, _ := w.s.View().Entity("br0")
	pinned := e.Clone()
	for n, id := range e.memberIDs() {
		pinned.Members[id] = EntityMember{Config: map[string]string{"overlay.address": fmt.Sprint("10.9.0.", n+1)}}
	}
	if obstacles := w.s.View().MeshObstacles(pinned); len(obstacles) != 3 {
		t.Errorf("the obstacles are %v", obstacles)
	}
	w.enableMesh()
	if !w.s.View().UsesMesh(pinned) {
		t.Error("the addresses have taken the overlay off the mesh")
	}
}

func TestOverlayThatNobodyHasTriedEnablesTheMesh(t *testing.T) {
	w := newCluster(t)
	w.joinOverlay("2")
	w.createBridge("bridge.mode=overlay", "ipv4.address=10.0.0.1/24")
	if view := w.s.View(); !view.HasMesh() || len(view.ClearOverlays()) > 0 {
		t.Fatal("the overlay is in clear text")
	}
	w.refused(api.InUse, KindConfigSet, ConfigSet{Replace: true})
	w.joinOverlay("3")
	requirePending := func(want string, member string, reached ...string) {
		t.Helper()
		w.must(KindMeshReport, MeshReport{Reached: map[string][]string{member: reached}})
		var pending []string
		for _, m := range w.s.View().Members() {
			if m.MeshPending {
				pending = append(pending, m.ID)
			}
		}
		if got := strings.Join(pending, " "); got != want {
			t.Errorf("after the report of %s, %q are pending, want %q", member, got, want)
		}
	}
	requirePending("id1 id2 id3", "id1")
	requirePending("id2 id3", "id1", "id2")
	requirePending("id3", "id2", "id1")
	requirePending("id3", "id3", "id1") // it has not seen that id2 is due by now
	requirePending("", "id3", "id1", "id2")
}

func TestOverlayOnOneHostGetsTheMeshWithAnotherAddress(t *testing.T) {
	w := newCluster(t)
	w.must(KindMemberAddress, MemberAddress{ID: "id1", Address: "127.0.0.1:8443"})
	w.createBridge("bridge.mode=overlay", "ipv4.address=10.0.0.1/24")
	for _, address := range []string{"127.0.0.2:8443", "192.0.2.1:8443"} {
		w.must(KindMemberAddress, MemberAddress{ID: "id1", Address: address})
		if hasMesh := w.s.View().HasMesh(); hasMesh == strings.HasPrefix(address, "127.") {
			t.Errorf("at %s, the mesh is enabled: %t", address, hasMesh)
		}
	}
}

func TestServerJoinsAMeshWithTheIdentityOfItsToken(t *testing.T) {
	w := withOverlay(t)
	w.enableMesh()
	issue := w.tokenBody("t", "node4")
	issue.Token.MeshEndpoint, issue.Token.MeshPort = "203.0.113.7", 51820
	if issue.requires() != FeatureTokenPort {
		t.Error("a member of release 0.5.0 would have to read the port")
	}
	w.must(KindTokenIssue, issue)
	w.must(KindMeshReport, MeshReport{}) // it rewrites the mesh in the token
	w.claim("t", "node4", "fp4")
	admit := admitBody("id4", "node4", "fp4")
	admit.MeshKey = w.meshKey("own")
	w.must(KindMemberAdmit, admit)
	w.must(KindMemberActivate, MemberActivate{ID: "id4"})

	prefix, m := w.s.View().MeshPrefix(), w.member("id4")
	invited := InvitedIdentity(prefix, issue.Token.Secret)
	want := api.MeshPeer{
		Name: "node4", Number: m.Number, Address: m.Address, Endpoint: "203.0.113.7", Port: 51820,
		Key: invited.PublicKey, NextKey: admit.MeshKey, Invited: invited.Address.String(),
	}
	if got := m.MeshPeer(); got != want || !m.MeshPending {
		t.Errorf("got %+v, want %+v", got, want)
	}
	own := MeshAddress(prefix, m.Number)
	if !InvitedPrefix(prefix).Contains(invited.Address) || InvitedPrefix(prefix).Contains(own) || w.tunnel("id4") != own.String() {
		t.Errorf("the token has %s, the member %s, and its tunnel %s", invited.Address, own, w.tunnel("id4"))
	}
}

func TestMemberThatReturnsAfterARestoreKeepsThePortOfItsToken(t *testing.T) {
	w := withOverlay(t)
	w.enableMesh()
	former := map[string]string{MeshPort: "1111", "user.a": "1"}
	w.must(KindMemberUpdate, MemberUpdate{ID: "id2", FailureDomain: DefaultFailureDomain, Groups: []string{DefaultGroup}, Config: former})
	w.must(KindClusterRestore, restoreBody("node1"))
	issue := w.tokenBody("again", "node2")
	issue.Token.Returns, issue.Token.MeshEndpoint, issue.Token.MeshPort = true, "203.0.113.7", 51820
	w.must(KindTokenIssue, issue)
	w.claim("again", "node2", "fpN")
	w.admit("idN", "node2", "fpN")
	w.must(KindMemberActivate, MemberActivate{ID: "idN"})
	if got := w.member("idN").Config; got[MeshPort] != "51820" || got[MeshEndpoint] != "203.0.113.7" || got["user.a"] != "1" {
		t.Errorf("got %v", got)
	}
}

func TestTokenNamesReachableMembersWithTheirCurrentKeys(t *testing.T) {
	w := withOverlay(t)
	w.joinOverlay("4")
	w.enableMesh()
	update := MemberUpdate{ID: "id4", FailureDomain: DefaultFailureDomain, Groups: []string{DefaultGroup}}
	for config, reason := range map[string]api.Reason{MeshPort + "=0": api.ConfigInvalid, MeshEndpoint + "=a b": api.AddressInvalid} {
		update.Config = withSettings(nil, []string{config})
		w.refused(reason, KindMemberUpdate, update)
	}
	update.Config = map[string]string{MeshEndpoint: "home.example.net:51820"}
	w.must(KindMemberUpdate, update)
	w.issue("t", "node5")
	w.must(KindMeshReport, MeshReport{Keys: map[string]MeshKeys{"id4": {Key: w.meshKey("new")}}})
	peers := w.token("t").Mesh.Peers
	if len(peers) != 3 || peers[0].Key != w.meshKey("new") || !strings.HasPrefix(peers[0].Endpoint, "home") {
		t.Errorf("the token names %+v", peers)
	}
}

func TestRotationRenewsTheMeshKeysAndKeepsWhatATokenAdmits(t *testing.T) {
	w := withOverlay(t)
	w.enableMesh()
	issue := w.tokenBody("t", "tiebreaker")
	issue.Token.Witness, issue.Token.MeshEndpoint = true, "203.0.113.7"
	w.must(KindTokenIssue, issue)
	w.must(KindClusterCert, ClusterCertificate{
		Expect: w.s.View().Cluster().CertificateHash(), Certificate: "next", Key: "key", Fingerprint: "fp-next",
		Reissue: []TokenReissue{{Hash: "t", NewHash: "t2", NewSecret: "s2", NewOperation: "op2"}},
	})
	if token := w.token("t2"); !token.Witness || token.MeshEndpoint == "" || token.Mesh == nil || w.s.View().Cluster().MeshEpoch != 1 {
		t.Errorf("witness %t, endpoint %q, mesh %v, epoch %d", token.Witness, token.MeshEndpoint, token.Mesh, w.s.View().Cluster().MeshEpoch)
	}
}
