package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/shared/buildinfo"
)

func TestNeededVersionIsMinimumOfAllMembers(t *testing.T) {
	w := clusterAtVersion(t, 1)
	w.issue("t", "node2")
	w.claim("t", "node2", "fp2")
	b := admitBody("id2", "node2", "fp2")
	b.CommandVersion = 9
	w.must(KindMemberAdmit, b)
	if got := w.s.View().CommandVersion(); got != 1 {
		t.Errorf("version %d with a newer member, want that of the oldest", got)
	}
}

func TestUpgradeNeedsEveryParticipatingMember(t *testing.T) {
	w := clusterAtVersion(t, 1)
	w.join("id2", "node2", "fp2")
	w.issue("t3", "node3")
	w.claim("t3", "node3", "fp3")
	w.admit("id3", "node3", "fp3")
	// A joining server is not an active member yet, and would bring the version down again.
	w.refused(api.Conflict, KindClusterUpgrade, ClusterUpgrade{Version: 2, Members: []string{"id1", "id2"}})
	if got := w.s.View().CommandVersion(); got != 1 {
		t.Fatalf("version %d after a refused upgrade", got)
	}
	for range 2 {
		w.must(KindClusterUpgrade, ClusterUpgrade{Version: 2, Members: []string{"id1", "id2", "id3"}})
	}
	w.must(KindMemberActivate, MemberActivate{ID: "id3"})
	if got := w.s.View().CommandVersion(); got != 2 {
		t.Errorf("version %d, want 2", got)
	}
}

func TestUpgradeDoesNotWaitForFencedMember(t *testing.T) {
	w := clusterAtVersion(t, 1)
	w.join("id2", "node2", "fp2")
	w.must(KindClusterRecover, ClusterRecover{ID: "r1", MemberID: "id1", Incarnation: 2, Voters: []string{"id1", "id2"}})
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 2, Members: []string{"id1"}})
	if got := w.s.View().CommandVersion(); got != 2 {
		t.Errorf("version %d, want 2: a member that comes back takes over a snapshot that only newer builds read", got)
	}
}

// Released builds derive the release that they need from the number of a format; see api.FormatTooNew.
func TestFormatHasTheNumberOfItsRelease(t *testing.T) {
	if !strings.HasPrefix(buildinfo.Version(), fmt.Sprintf("0.%d.", CommandVersion)) {
		t.Errorf("release %s has the command version %d", buildinfo.Version(), CommandVersion)
	}
}

func TestOnlyActiveMembersMustSupportTheFormat(t *testing.T) {
	w := newCluster(t)
	w.issue("t", "node2")
	w.claim("t", "node2", "fp2")
	newer := admitBody("id2", "node2", "fp2")
	newer.CommandVersion = CommandVersion + 1
	w.must(KindMemberAdmit, newer)
	w.must(KindMemberActivate, MemberActivate{ID: "id2"})
	for _, id := range []string{"id1", "id2"} { // id2 may be downgraded while the cluster is mixed
		if err := w.s.View().CheckFormat(id); err != nil {
			t.Errorf("%s in a mixed cluster: %v", id, err)
		}
	}
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion + 1, Members: []string{"id1", "id2"}})
	if err := w.s.View().CheckFormat("id1"); !errors.Is(err, api.StoreTooNew) {
		t.Errorf("a member of the upgraded cluster: %v", err)
	}
	if err := w.s.View().CheckFormat("removed"); err != nil {
		t.Errorf("a removed member: %v", err)
	}
}

func TestUpgradeFromFormat4ChangesOnlyTheVersions(t *testing.T) {
	released, err := os.ReadFile(filepath.Join("testdata", "snapshot", "v4.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t)
	if err := w.s.Restore(bytes.NewReader(released)); err != nil {
		t.Fatal(err)
	}
	w.index = w.s.View().Index()
	w.asked = 1000

	// Until the last member is upgraded, release 0.4.0 must be able to read the snapshot.
	if got := persist(t, w.s.View()); !bytes.Equal(got, released) {
		t.Fatalf("before the upgrade, the snapshot is\n%s", got)
	}
	w.refused(api.Conflict, KindClusterUpgrade, ClusterUpgrade{Version: 5, Members: []string{"id1", "id2"}})
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 5, Members: []string{"id1", "id2", "id4"}})

	upgraded := persist(t, w.s.View())
	if !bytes.HasPrefix(upgraded, []byte(`{"magic":"incusd-state","format":5,`)) {
		t.Errorf("the upgraded snapshot begins with %.60s", upgraded)
	}
	for line := range bytes.Lines(released) {
		if bytes.HasPrefix(line, []byte(`{"table":"member"`)) {
			line = bytes.Replace(line, []byte(`"command_version":4`), []byte(`"command_version":5`), 1)
		}
		if bytes.HasPrefix(line, []byte(`{"table"`)) && !bytes.Contains(upgraded, line) {
			t.Errorf("the upgraded snapshot lacks %s", line)
		}
	}
}

// needsNext is a body with a field that the next command version introduces.
type needsNext struct {
	Field string `json:"field,omitempty"`
}

func (b *needsNext) requires() Feature {
	if b.Field == "" {
		return 0
	}
	return CommandVersion
}

func TestNewFieldIsRefusedWhileAMemberDoesNotKnowIt(t *testing.T) {
	v := declare("test.next", func(*transaction, *needsNext) (any, error) { return nil, nil }, requireAdmin)
	for body, want := range map[string]Feature{`{}`: 0, `{"field":"x"}`: CommandVersion} {
		if st, err := v.decode([]byte(body)); err != nil || st.requires != want {
			t.Errorf("%s needs version %d, want %d (%v)", body, st.requires, want, err)
		}
	}
	w := clusterAtVersion(t, 1)
	if old := membersWithout(w.s.View().txn, CommandVersion); strings.Join(old, ",") != "node1" {
		t.Errorf("older members are %q, want node1", old)
	}
}

func TestOutdatedStoreAcceptsOnlyMembershipCommands(t *testing.T) {
	for version := 1; version <= MinCommandVersion; version++ {
		view := clusterAtVersion(t, version).s.View()
		for kind, isMembership := range map[string]bool{
			KindClusterUpgrade: true, KindMemberRemove: true, KindConfigSet: false, KindInstancePower: false, KindMemberAdmit: false,
		} {
			err := Check(&Command{Kind: kind, Version: 1, Body: []byte("{}")}, view)
			if accepts := isMembership || version == MinCommandVersion; accepts && err != nil || !accepts && !errors.Is(err, api.UpgradeUnfinished) {
				t.Errorf("%s in format %d: %v", kind, version, err)
			}
		}
	}
}

func TestNewKindIsRefusedWhileAMemberDoesNotKnowIt(t *testing.T) {
	const kind = "test.next"
	commands[kind] = declare(kind, func(*transaction, *struct{}) (any, error) { return nil, nil }, requireAdmin).needs(CommandVersion)
	defer delete(commands, kind)
	for known, want := range map[int]error{CommandVersion - 1: api.UpgradeUnfinished, CommandVersion: nil} {
		cmd := Command{Kind: kind, Version: 1, Body: []byte("{}")}
		if err := Check(&cmd, clusterAtVersion(t, known).s.View()); !errors.Is(err, want) {
			t.Errorf("where all know version %d: %v, want %v", known, err, want)
		}
	}
}

// Members of the released build apply the same log as those of this build, so every command must do the same here.
// testdata/log/v1.txt was recorded with the released build. It has random commands, one entry per line. Each entry
// follows the beginning of the SHA-256 of the snapshot that was made after it.
//
//test:norace
func TestReleasedLogProducesTheSameTables(t *testing.T) {
	data, err := os.ReadFile(filepath.Join("testdata", "log", "v1.txt"))
	if err != nil {
		t.Fatal(err)
	}
	s := New()
	for line := range bytes.Lines(data) {
		want, entry, _ := bytes.Cut(line, []byte(" "))
		results, _, err := s.Apply(s.View().Index()+1, 1, entry)
		if err != nil {
			t.Fatal(err)
		}
		sum := sha256.Sum256(persist(t, s.View()))
		if got := hex.EncodeToString(sum[:6]); got != string(want) {
			t.Fatalf("entry %d makes other tables than in the released build: %s\nit was answered %+v", s.View().Index(), entry, results[0])
		}
	}
}
