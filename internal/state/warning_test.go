package state

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"incusd/api"
)

func problemFor(kind, member string) Problem {
	return Problem{Type: kind, Member: member, Severity: api.WarningLow, Message: "no answer"}
}

// raise raises one warning, as "uuid".
func (w *world) raise(uuid string, s Problem) {
	w.t.Helper()
	w.must(KindWarningReport, WarningReport{Raise: []WarningRaise{{UUID: uuid, Problem: s}}})
}

// warned checks all warnings. Each is written as "uuid status count".
func (w *world) warned(want ...string) {
	w.t.Helper()
	var got []string
	for _, x := range w.s.View().Warnings() {
		got = append(got, fmt.Sprintf("%s %s %d", x.UUID, x.Status, x.Count))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Fatalf("warnings %q, want %q", got, want)
	}
}

func TestWarningIsRaisedOncePerProblem(t *testing.T) {
	w := newCluster(t)
	w.join("id2", "node2", "fp2")
	w.raise("w1", problemFor(WarnOffline, "id1"))
	first := w.now
	w.now = w.now.Add(time.Hour)
	w.raise("w2", problemFor(WarnOffline, "id1")) // the same again, from another leader
	w.raise("w3", problemFor(WarnOffline, "id2"))
	w.raise("w4", problemFor(WarnMemberCertificate, "id2"))
	w.raise("w5", Problem{Type: WarnNetwork, Member: "id2", Project: "web", Entity: "e1", Severity: api.WarningHigh})
	w.raise("w6", Problem{Type: WarnNetwork, Member: "id2", Project: "shop", Entity: "e1", Severity: api.WarningHigh})
	w.warned("w1 new 2", "w3 new 1", "w4 new 1", "w5 new 1", "w6 new 1")
	if x, ok := w.s.View().WarningOf(problemFor(WarnOffline, "id1")); !ok || !x.FirstSeen.Equal(first) || !x.LastSeen.Equal(w.now) || x.Message != "no answer" {
		t.Errorf("got %+v", x)
	}
}

func TestAWarningIsAcknowledgedResolvedAndForgotten(t *testing.T) {
	w := newCluster(t)
	s := problemFor(WarnOffline, "id1")
	resolve := WarningReport{Resolve: []string{"w1", "other"}}
	const created = "warning-created /1.0/warnings/w1"
	w.raise("w1", s)
	w.happened(created)
	w.must(KindWarningStatus, WarningStatus{UUID: "w1", Status: api.WarningAcknowledged})
	w.happened("warning-acknowledged /1.0/warnings/w1")
	w.raise("w2", s)
	w.happened()
	w.warned("w1 acknowledged 2") // it stays acknowledged while its cause lasts
	s.Severity = api.WarningHigh
	w.raise("w2", s)
	w.happened(created)
	w.warned("w1 new 3") // it is new again when its severity changes
	w.must(KindWarningStatus, WarningStatus{UUID: "w1", Status: api.WarningAcknowledged})
	w.must(KindWarningReport, resolve)
	w.happened("warning-resolved /1.0/warnings/w1")
	w.warned("w1 resolved 3")
	w.raise("w2", s)
	w.happened(created)
	w.warned("w1 new 4")
	w.must(KindWarningStatus, WarningStatus{UUID: "w1", Status: api.WarningNew})
	w.happened("warning-reset /1.0/warnings/w1")

	w.must(KindWarningReport, resolve)
	w.now = w.now.Add(ResolvedTime - time.Second)
	w.must(KindWarningReport, resolve) // resolving it again does not make it younger
	w.happened()
	w.must(KindLeaderSweep, LeaderSweep{})
	w.warned("w1 resolved 4")
	w.now = w.now.Add(time.Second)
	w.must(KindLeaderSweep, LeaderSweep{})
	w.warned()
}

func TestUnknownWarnings(t *testing.T) {
	w := newCluster(t)
	w.says(api.NotFound, "Warning not found", KindWarningStatus, WarningStatus{UUID: "w1", Status: api.WarningNew})
	w.says(api.NotFound, "Warning not found", KindWarningDelete, WarningDelete{UUID: "w1"})
	w.raise("w1", problemFor(WarnOffline, "gone"))
	w.warned()
	w.raise("w1", problemFor(WarnOffline, "id1"))
	w.refused(api.BadRequest, KindWarningStatus, WarningStatus{UUID: "w1", Status: api.WarningResolved})
	w.refused(api.BadRequest, KindWarningReport, WarningReport{Raise: []WarningRaise{{UUID: "w1", Problem: problemFor(WarnMemberCertificate, "id1")}}})
	w.must(KindWarningDelete, WarningDelete{UUID: "w1"})
	w.happened("warning-deleted /1.0/warnings/w1")
	w.warned()
}

func TestWarningsAboutAMemberGoWithIt(t *testing.T) {
	w := newCluster(t)
	w.join("id2", "node2", "fp2")
	w.raise("w1", problemFor(WarnOffline, "id1"))
	w.raise("w2", problemFor(WarnOffline, "id2"))
	w.must(KindMemberRemove, MemberRemove{ID: "id2"})
	w.must(KindMemberLeave, MemberLeave{ID: "id2"})
	w.warned("w1 new 1")
}

func TestWarningsAreBounded(t *testing.T) {
	w := newCluster(t)
	report := WarningReport{}
	for i := range MaxWarnings {
		report.Raise = append(report.Raise, WarningRaise{UUID: fmt.Sprintf("w%04d", i), Problem: Problem{Type: WarnClientCertificate, Entity: fmt.Sprint("fp", i)}})
	}
	w.must(KindWarningReport, report)
	w.raise("more", problemFor(WarnOffline, "id1"))
	if n := len(w.s.View().Warnings()); n != MaxWarnings || warningTable.size(w.s.View().counts) != n {
		t.Fatalf("%d warnings, %d counted", n, warningTable.size(w.s.View().counts))
	}
	w.must(KindWarningReport, WarningReport{Resolve: []string{"w0007"}})
	w.now = w.now.Add(time.Second)
	w.must(KindWarningReport, WarningReport{Resolve: []string{"w0003"}})
	w.raise("more", problemFor(WarnOffline, "id1"))
	v := w.s.View()
	_, oldest := v.Warning("w0007")
	_, younger := v.Warning("w0003")
	if _, ok := v.Warning("more"); !ok || oldest || !younger || warningTable.size(v.counts) != MaxWarnings {
		t.Errorf("raised %t, the oldest resolved one is there %t, the other %t", ok, oldest, younger)
	}
}

func TestWarningsSurviveASnapshot(t *testing.T) {
	w := newCluster(t)
	w.raise("w1", problemFor(WarnOffline, "id1"))
	w.raise("w2", Problem{Type: WarnPool, Member: "id1", Entity: "e1", Severity: api.WarningHigh, Message: "disk"})
	w.must(KindWarningStatus, WarningStatus{UUID: "w2", Status: api.WarningAcknowledged})
	data := persist(t, w.s.View())
	s := New()
	if err := s.Restore(bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	if got := persist(t, s.View()); !bytes.Equal(got, data) || !s.View().counts.equal(w.s.View().counts) {
		t.Errorf("restored\n%s\nwas\n%s", got, data)
	}
}
