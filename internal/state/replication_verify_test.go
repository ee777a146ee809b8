package state

import (
	"strings"
	"testing"

	"incusd/api"
)

func (w *world) verify(outcome, difference string) *Replication {
	w.t.Helper()
	w.must(KindReplicaVerify, ReplicaVerify{Instance: "i1", Epoch: w.replication().Epoch, Outcome: outcome, Difference: difference})
	return w.replication()
}

func (w *world) differenceWarning() string {
	for _, p := range w.s.View().ReplicaProblems(w.now) {
		if p.Type == WarnReplicaDiffers {
			return p.Message
		}
	}
	return ""
}

func TestDifferenceIsReportedUntilAVerificationFindsNone(t *testing.T) {
	w := replicated(t)
	if due := w.replication().Verification.Due; !due.After(w.now) || due.After(w.now.Add(firstVerificationDelay)) {
		t.Errorf("the first verification is due at %v", due)
	}
	if r := w.verify(VerifiedSuspect, "f differs"); r.State(w.now) != api.ReplicaCurrent || r.Verification.Due.After(w.now) {
		t.Errorf("a suspect replica: %+v", r.Verification)
	}
	w.verify(VerifiedDamaged, "f differs")
	w.must(KindReplicaReport, w.round(2))
	r := w.replication()
	if r.State(w.now) != api.ReplicaDamaged || r.Verification.Due.After(w.now) {
		t.Errorf("a damaged replica after an ordinary round: %+v", r.Verification)
	}
	protected := *r
	protected.Protection.Auto = true
	if obstacle := w.s.View().FailoverObstacle(&protected); obstacle != "the replica is damaged" {
		t.Errorf("the obstacle to failover: %q", obstacle)
	}
	r = w.verify(VerifiedRepaired, "f differs")
	if v := r.Verification; r.State(w.now) != api.ReplicaCurrent || v.Due.Sub(v.At) != VerificationInterval || !strings.Contains(w.differenceWarning(), "f differs") {
		t.Errorf("a repaired replica: %+v, with the warning %q", v, w.differenceWarning())
	}
	if w.verify(VerifiedUnreadable, "f is unreadable"); !strings.Contains(w.differenceWarning(), "may be the only intact copy") {
		t.Errorf("an owner that cannot read has the warning %q", w.differenceWarning())
	}
	if w.verify(VerifiedEqual, ""); w.differenceWarning() != "" {
		t.Errorf("an equal replica has the warning %q", w.differenceWarning())
	}
}

func TestVerificationBelongsToItsHolder(t *testing.T) {
	w := replicated(t)
	before := w.verify(VerifiedDamaged, "f differs")
	w.refused(api.BadRequest, KindReplicaVerify, ReplicaVerify{Instance: "i1", Epoch: before.Epoch, Outcome: "fine"})
	w.promote()
	w.refused(api.PreconditionFail, KindReplicaVerify, ReplicaVerify{Instance: "i1", Epoch: before.Epoch, Outcome: VerifiedEqual})
	if v := w.replication().Verification; v.Damaged || !v.Due.After(w.now) {
		t.Errorf("the new holder has inherited %+v", v)
	}
}

func TestFormat3StoresNoVerification(t *testing.T) {
	w, r := pair(t, 3), Replication{}
	(&transaction{readTx: readTx{version: 3}, now: w.now}).resetVerification(&r)
	if r.Verification != (ReplicaVerification{}) {
		t.Errorf("format 3: %+v", r.Verification)
	}
}
