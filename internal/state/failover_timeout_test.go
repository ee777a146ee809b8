package state

import (
	"strconv"
	"testing"

	"incusd/internal/state/lease"
)

func (w *world) setFailoverTimeout(seconds int) {
	w.t.Helper()
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{FailoverTimeout: strconv.Itoa(seconds)}})
}

// retime proposes a timeout, and requires the one that the lease has afterwards.
func (w *world) retime(member string, verb lease.Verb, timeout, want lease.Timeout) {
	w.t.Helper()
	command := lease.Command{Verb: verb, Seq: w.replication().Protection.Seq, Timeout: timeout}
	w.must(KindLeaseChange, LeaseChanges{Member: member, Changes: []LeaseChange{{Instance: "i1", Command: command}}})
	if got := w.replication().Protection.Timeout; got != want {
		w.t.Errorf("after %s to %d by %s the timeout is %d, want %d", verb, timeout, member, got, want)
	}
}

func TestOnlyTheOwnerShortensALeaseAndOnlyTheHolderExtendsIt(t *testing.T) {
	w := armed(t)
	w.setFailoverTimeout(10)
	w.retime("id2", lease.Shorten, 10, lease.DefaultTimeout)
	w.retime("id2", lease.Extend, 10, lease.DefaultTimeout)
	w.retime("id1", lease.Shorten, 1, lease.DefaultTimeout)
	w.retime("id1", lease.Shorten, 10, 10)
	w.setFailoverTimeout(60)
	w.retime("id1", lease.Shorten, 60, 10)
	w.retime("id1", lease.Extend, 60, 10)
	w.retime("id2", lease.Extend, 90, 10)
	w.retime("id2", lease.Extend, 60, 60)
	w.changeLease("id2", lease.Claim)
	w.retime("id1", lease.Shorten, 10, 60)
	w.changeLease("id1", LeaseDisarm)
	w.retime("id1", lease.Arm, 90, 60)
	w.retime("id1", lease.Arm, 10, 10)
}

func TestRecoveryOnTheHolderDrainsForTheLongestTimeoutThatItHasKnown(t *testing.T) {
	for key, want := range map[int]lease.Timeout{6: lease.DefaultTimeout, 60: 60} {
		w := armed(t)
		w.setFailoverTimeout(key)
		w.setFailoverTimeout(6)
		w.retime("id1", lease.Shorten, 6, 6)
		w.must(KindClusterRecover, ClusterRecover{ID: "recovery", MemberID: "id2", Incarnation: 2})
		if p := w.replication().Protection; !p.Draining || p.Timeout != want {
			t.Errorf("after a timeout of %d: %+v", key, p)
		}
	}
}
