package members_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// Two servers that were cloned from one template have the same key, one of them is a member already.
// The other one joins all the same, with a key of its own, and the member notices nothing.
func TestCloneOfAMembersHostJoinsWithAnotherKey(t *testing.T) {
	c := clustertest.New(t, 2)
	member := c.Servers()[1]
	copied := c.AddServer(clustertest.CopyOf(member, "server.*"))
	key := fixture.MustLoadKeyPair(t, member).Fingerprint()
	if got := fixture.MustLoadKeyPair(t, copied).Fingerprint(); got != key {
		t.Fatalf("the copy has the key %.12s, want %.12s", got, key)
	}
	copied.MustJoin(c.Servers()[0])
	fixture.RequireMembers(t, c, c.Servers()[0], "m1", "m2", "m3")
	if got := fixture.MustLoadKeyPair(t, copied).Fingerprint(); got == key {
		t.Error("it has joined with the key of another member")
	}
	if got := fixture.MustLoadKeyPair(t, member).Fingerprint(); got != key {
		t.Errorf("the member's key became %.12s", got)
	}
	fixture.RequireConnected(t, c)
}

// A member's store is lost and its key is not: it takes its own place.
func TestMemberThatLostItsStoreTakesItsOwnPlace(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		lost := c.Servers()[2]
		lost.Kill()
		fixture.RequireOffline(t, c, c.Servers()[0], lost)
		if err := os.RemoveAll(filepath.Join(lost.Dir(), "database")); err != nil {
			t.Fatal(err)
		}
		lost.MustStart()
		token, err := replacement(c.Context(), c.Servers()[0], lost.Host)
		if err != nil {
			t.Fatal(err)
		}
		if err := lost.Join(c.Context(), token); err != nil {
			t.Fatal(err)
		}
		fixture.RequireMembers(t, c, c.Servers()[0], "m1", "m2", "m3")
		fixture.RequireConnected(t, c)
	})
}

// A standalone server generates a new key once after its disk was cloned; a member keeps
// its own.
func TestStandaloneServerGeneratesANewKeyOnAnotherHost(t *testing.T) {
	c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
	template := c.AddServer(clustertest.OnMachine("first"))
	key := fixture.MustLoadKeyPair(t, template).Fingerprint()
	restartOn := func(machine string) string {
		template.Stop()
		clustertest.OnMachine(machine)(template)
		template.MustStart()
		return fixture.MustLoadKeyPair(t, template).Fingerprint()
	}
	for _, machine := range []string{"first", "", "first"} {
		if got := restartOn(machine); got != key {
			t.Fatalf("on machine %q the key is another one", machine)
		}
	}
	copied := restartOn("second")
	if copied == key {
		t.Fatal("a copy has the key of the first machine")
	}
	if again := restartOn("second"); again != copied {
		t.Error("it made itself yet another key at the next start")
	}
	template.MustBootstrap()
	if got := restartOn("third"); got != copied {
		t.Error("a member has changed its key because its disk was moved")
	}
}

// State directories that are older than the record of the host's ID get it at the first start.
func TestFirstStartRecordsTheHostID(t *testing.T) {
	c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
	s := c.AddServer(clustertest.OnMachine("first"))
	key := fixture.MustLoadKeyPair(t, s).Fingerprint()
	s.Stop()
	if err := os.Remove(filepath.Join(s.Dir(), "server.machine")); err != nil {
		t.Fatal(err)
	}
	for _, machine := range []string{"second", "second"} {
		clustertest.OnMachine(machine)(s)
		s.MustStart()
		if got := fixture.MustLoadKeyPair(t, s).Fingerprint(); got != key {
			t.Fatal("the key is another one")
		}
		s.Stop()
	}
}

// A member's whole disk was copied, and both hosts run: the copy reports that it is one and does not participate,
// also where somebody gives it another address. The member itself notices nothing.
func TestCloneOfAMemberDoesNotParticipate(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		member := c.Servers()[1]
		member.Stop()
		copied := c.AddServer(func(s *clustertest.Server) {
			clustertest.CopyOf(member, "")(s)
			member.MustStart()
		})
		if err := copied.MoveTo(c.Context(), copied.Address(), false); !errors.Is(err, api.MemberCopied) {
			t.Fatalf("a copy is moved: %v", err)
		}
		c.Eventually("the copy says what it is", func() error {
			return fixture.CheckReason(fixture.SetConfig(copied, "user.x", "1"), api.MemberCopied)
		})
		if err := copied.Run(c.Context(), "POST", "/internal/cluster/reset", nil); err == nil {
			t.Error("a copy was reset, which may remove the member's own pools")
		}
		var d api.Diagnosis
		if err := copied.Do(c.Context(), "GET", "/internal/cluster/doctor", nil, &d); err != nil ||
			len(d.Findings) != 1 || d.Findings[0].Code != "copied" {
			t.Errorf("its doctor finds %+v, %v", d.Findings, err)
		}
		copied.Stop()
		if m, ok := c.Servers()[0].View().MemberByName(member.Host); !ok || m.Address != member.Address() {
			t.Errorf("the member is %+v", m)
		}
		fixture.RequireConnected(t, c)

		// Where the member itself is gone for good, its copy takes its place.
		member.Stop()
		copied.MustStart()
		if err := copied.MoveTo(c.Context(), copied.Address(), false); err != nil {
			t.Fatal(err)
		}
		member.MustStart()
		c.Eventually("the one that was stopped is the copy now", func() error {
			return fixture.CheckReason(fixture.SetConfig(member, "user.x", "1"), api.MemberCopied)
		})
		member.Stop()
		c.Eventually("the copy is the member now", func() error { return fixture.SetConfig(copied, "user.x", "1") })
	})
}
