package state

import (
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

func TestChangesThatTakeAccessAwayAreCounted(t *testing.T) {
	client := func(fingerprint string, projects ...string) Certificate {
		c := certBody(fingerprint).Certificate
		c.Restricted, c.Projects = len(projects) > 0, projects
		return c
	}
	update := func(fingerprint string, c Certificate) CertificateUpdate {
		return CertificateUpdate{Fingerprint: fingerprint, Certificate: c}
	}
	set := func(key, value string) ConfigSet { return ConfigSet{Set: map[string]string{key: value}} }
	for _, version := range []int{5, CommandVersion} {
		w := clusterAtVersion(t, version)
		for n, step := range []struct {
			kind      string
			body      any
			isRevoked bool
		}{
			{KindProjectCreate, ProjectCreate{Project: Project{Name: "shop"}}, false},
			{KindCertificateAdd, CertificateAdd{Certificate: client("aa")}, false},
			{KindCertificateUpdate, update("aa", client("aa")), false},
			{KindCertificateUpdate, update("aa", client("aa", "default", "shop")), true},
			{KindCertificateUpdate, update("aa", client("aa", "shop")), true},
			{KindCertificateUpdate, update("aa", client("aa", "shop", "default")), false},
			{KindCertificateUpdate, update("aa", client("bb", "shop", "default")), true},
			{KindProjectDelete, ProjectDelete{Name: "shop"}, true},
			{KindCertificateUpdate, update("bb", client("bb")), false},
			{KindCertificateRemove, CertificateRemove{Fingerprint: "bb"}, true},
			{KindConfigSet, set(TrustPassword, "hash"), false},
			{KindConfigSet, set(TrustPassword, "other"), true},
			{KindConfigSet, set(TrustAuthority, "true"), false},
			{KindCertificateAdd, CertificateAdd{Certificate: client("cc", "default")}, true},
			{KindConfigSet, set(TrustAuthority, ""), true},
			{KindConfigSet, ConfigSet{Replace: true}, true},
		} {
			want := w.s.View().Cluster().Revocations
			if step.isRevoked && version > 5 {
				want = Revocations{Count: want.Count + 1, Urgent: want.Count + 1}
			}
			w.must(step.kind, step.body)
			if got := w.s.View().Cluster().Revocations; got != want {
				t.Errorf("version %d, step %d: got %+v, want %+v", version, n, got, want)
			}
		}
	}
}

func TestChangeOfARestrictionIsARevocation(t *testing.T) {
	w := newCluster(t)
	w.restrictedProject("shop", "restricted.containers.privilege=allow")
	for _, change := range []struct {
		key  string
		want uint64
	}{{"user.note", 0}, {"restricted.containers.privilege", 1}} {
		old, _ := w.s.View().Project("shop")
		next := *old
		next.Config = collect.Merge(old.Config, map[string]string{change.key: "isolated"})
		w.must(KindProjectUpdate, ProjectUpdate{Project: next, Expect: old.Hash()})
		if got := w.s.View().Cluster().Revocations.Urgent; got != change.want {
			t.Errorf("after a change of %s, there are %d revocations", change.key, got)
		}
	}
}

func TestTenantsNewKeyIsNoUrgentRevocation(t *testing.T) {
	w := newCluster(t)
	body := certBody("aa")
	body.Certificate.Restricted, body.Certificate.Projects = true, []string{"default"}
	w.must(KindCertificateAdd, body)
	body.Certificate.Fingerprint = "bb"
	tenant := &api.EventRequestor{Username: "aa", Protocol: "tls"}
	cmd, err := NewCommand(KindCertificateUpdate, "own", w.now, tenant, CertificateUpdate{Fingerprint: "aa", Certificate: body.Certificate})
	if err != nil {
		t.Fatal(err)
	}
	result := w.entry(cmd)[0]
	if got := w.s.View().Cluster().Revocations; result.Err != nil || got != (Revocations{Count: 1}) {
		t.Errorf("got %+v, %v", got, result.Err)
	}
}

func TestOpenInvitationGetsAWeekAfterTheUpgrade(t *testing.T) {
	w := clusterAtVersion(t, 5)
	open := inviteBody("open", "laptop")
	open.Token.ExpiresAt = time.Time{}
	w.must(KindTokenInvite, open)
	requireExpiry := func(want time.Time) {
		t.Helper()
		w.must(KindLeaderSweep, LeaderSweep{})
		if got := w.token("open").ExpiresAt; !got.Equal(want) {
			t.Fatalf("it expires at %v, want %v", got, want)
		}
	}
	w.now = w.now.AddDate(1, 0, 0)
	requireExpiry(time.Time{})
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{InvitationExpiry: " "}})
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1"}})
	requireExpiry(time.Time{})
	w.must(KindConfigSet, ConfigSet{Replace: true})
	expiry := w.now.AddDate(0, 0, 7)
	requireExpiry(expiry)
	w.now = expiry.Add(-time.Second)
	requireExpiry(expiry)
	w.now = expiry
	w.refused(api.TokenExpired, KindTokenRedeem, redeemBody("open", "fp9"))
}

func TestOnlyAForcedRemovalExposesTheKey(t *testing.T) {
	w := newCluster(t)
	for n, name := range []string{"graceful", "forced"} {
		w.join("id-"+name, name, "fp-"+name)
		w.must(KindMemberRemove, MemberRemove{ID: "id-" + name, Force: n == 1})
		w.must(KindMemberLeave, MemberLeave{ID: "id-" + name})
	}
	w.must(KindClusterCert, w.rotateBody("renewed")) // the exposed key has endorsed it
	if got := w.s.View().Cluster().KeyExposedTo; !slices.Equal(got, []string{"forced"}) {
		t.Errorf("got %v", got)
	}
	rotation := w.rotateBody("rotated")
	rotation.Endorsement = ""
	w.must(KindClusterCert, rotation)
	if c := w.s.View().Cluster(); c.KeyExposedTo != nil || c.Revocations.Urgent != 1 {
		t.Errorf("after the rotation: %v, %+v", c.KeyExposedTo, c.Revocations)
	}
}

func TestReplacementByAnotherServerExposesTheKey(t *testing.T) {
	for _, isRestored := range []bool{false, true} {
		for formerID, want := range map[string][]string{"": {"lost"}, "id-lost": nil} {
			w := newCluster(t)
			w.join("id-lost", "lost", "fp-lost")
			token := w.tokenBody("tid-new", "lost")
			if isRestored {
				w.must(KindClusterRestore, restoreBody("node1"))
				token.Token.Returns = true
			} else {
				w.offline("id-lost")
				token.Token.Replaces = "id-lost"
			}
			w.must(KindTokenIssue, token)
			w.claim("tid-new", "lost", "fp-new")
			w.admit("id-new", "lost", "fp-new")
			w.must(KindMemberActivate, MemberActivate{ID: "id-new", FormerID: formerID})
			if got := w.s.View().Cluster().KeyExposedTo; !slices.Equal(got, want) {
				t.Errorf("restored: %t, former ID %q: got %v", isRestored, formerID, got)
			}
		}
	}
}
