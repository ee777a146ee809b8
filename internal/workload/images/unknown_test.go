package images

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/state"
)

// restart returns the member as a new daemon on the database of a cluster.
func (m *member) restart(c *cluster, databaseDir string) *member {
	next := &member{cluster: c, id: m.id}
	cfg := m.cfg
	cfg.Store, cfg.DatabaseDir = next, databaseDir
	next.Service = New(cfg)
	return next
}

// requireState reconciles, and checks whether the image is kept and warned about.
func (m *member) requireState(when, fingerprint string, kept, warned bool) {
	m.t.Helper()
	if err := m.reconcile(m.t.Context(), m.Local()); err != nil {
		m.t.Fatalf("%s: %v", when, err)
	}
	inPool, warnings := m.cfg.Unpacked.(*pools).has[fingerprint], m.Local().OpenWarnings(state.WarnImage)
	if m.Has(fingerprint) != kept || inPool != kept || (len(warnings) == 1) != warned {
		m.t.Fatalf("%s: files %v, unpacked copy %v, warnings %v", when, m.Has(fingerprint), inPool, warnings)
	}
}

func withUnpackedImage(t *testing.T) (*member, string) {
	m := newCluster(t).member("id1")
	fingerprint := m.mustAdd("", tarOf(t, tiny()...))
	m.cfg.Unpacked = &pools{has: map[string]bool{fingerprint: true}}
	return m, fingerprint
}

func TestImageSurvivesAnEmptyDatabase(t *testing.T) {
	m, fingerprint := withUnpackedImage(t)
	m.restart(newCluster(t), t.TempDir()).requireState("empty database", fingerprint, true, true)
	m.restart(m.cluster, m.cfg.DatabaseDir).requireState("database moved back", fingerprint, true, false)
}

func TestImageSurvivesAnotherHistory(t *testing.T) {
	m, fingerprint := withUnpackedImage(t)
	restored := newCluster(t)
	restored.tables = state.New()
	restored.must(state.KindClusterInit, state.ClusterInit{ClusterID: "c2", Member: *m.Local().Members()[0]})
	m = m.restart(restored, m.cfg.DatabaseDir)
	m.requireState("older backup", fingerprint, true, true)
	restored.must(state.KindImageCreate, state.ImageCreate{Image: state.Image{Project: "default", Fingerprint: fingerprint}, MemberID: "id1"})
	restored.must(state.KindImageFiles, state.ImageFiles{MemberID: "id1", Lacks: []string{fingerprint}})
	m.requireState("known again", fingerprint, true, false)
	if len(m.Local().ImageHolders(fingerprint)) != 1 {
		t.Error("the member has not reported its files")
	}
}

func TestImageDeletedWhileOfflineIsRemoved(t *testing.T) {
	m, fingerprint := withUnpackedImage(t)
	m.must(state.KindImageDelete, state.ImageDelete{Project: "default", Fingerprint: fingerprint})
	m = m.restart(m.cluster, m.cfg.DatabaseDir)
	m.requireState("after the restart", fingerprint, false, false)
	if left := m.ledger.list(m.historyOf(m.Local())); len(left) > 0 {
		t.Errorf("the ledger still has %q", left)
	}
}

func TestUnknownImageIsImportedOrDiscarded(t *testing.T) {
	m, fingerprint := withUnpackedImage(t)
	if err := m.Discard(t.Context(), fingerprint); !errors.Is(err, api.InUse) {
		t.Errorf("discard a known image: %v", err)
	}
	m = m.restart(newCluster(t), t.TempDir())
	file := filepath.Join(m.imageDir(fingerprint), unifiedName)
	m.requireState("unknown", fingerprint, true, true)
	if message := m.Local().OpenWarnings(state.WarnImage)[0].Message; !strings.Contains(message, "incus image import "+file) {
		t.Errorf("warning: %s", message)
	}
	data, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	u, err := m.Receive(t.Context(), "", data, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Add(t.Context(), allowance.Unlimited, u, Wanted{Project: "nosuch"}, nil); err == nil {
		t.Fatal("imported into a project that does not exist")
	}
	m.requireState("failed import", fingerprint, true, true)
	m.mustAdd("", tarOf(t, tiny()...))
	m.requireState("imported", fingerprint, true, false)

	m = m.restart(newCluster(t), t.TempDir())
	m.requireState("unknown again", fingerprint, true, true)
	for name, want := range map[string]error{"..": api.BadRequest, printOf(nil): api.NotFound, fingerprint: nil} {
		if err := m.Discard(t.Context(), name); !errors.Is(err, want) {
			t.Errorf("discard %s: %v, want %v", name, err, want)
		}
	}
	m.requireState("discarded", fingerprint, false, false)
}

func TestRefusedImportLeavesNoFiles(t *testing.T) {
	m := newCluster(t).member("id1")
	u, err := m.Receive(t.Context(), "", strings.NewReader(string(tarOf(t, tiny()...))), 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Add(t.Context(), allowance.Unlimited, u, Wanted{Project: "nosuch"}, nil); err == nil {
		t.Fatal("imported into a project that does not exist")
	}
	if err := m.reconcile(t.Context(), m.Local()); err != nil {
		t.Fatal(err)
	}
	m.requireEmpty()
}
