package state

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state/lease"
)

// armed is replicated, with an armed lease.
func armed(t *testing.T) *world {
	w := replicated(t)
	update := w.editDevices("i1", func(map[string]map[string]string) {})
	update.Config = map[string]string{ReplicationInterval: "1m", ReplicationFailover: "auto"}
	w.must(KindInstanceUpdate, update)
	if w.changeLease("id1", lease.Arm); !w.replication().Protection.Armed {
		t.Fatalf("not armed: %s", w.s.View().FailoverObstacle(w.replication()))
	}
	return w
}

func (w *world) changeLease(member string, verb lease.Verb) {
	w.t.Helper()
	change := LeaseChange{Instance: "i1", Command: lease.Command{Verb: verb, Seq: w.replication().Protection.Seq}}
	w.must(KindLeaseChange, LeaseChanges{Member: member, Changes: []LeaseChange{change}})
}

func TestOnlyTheHolderTakesOverWhateverTheLeadersClock(t *testing.T) {
	w := armed(t)
	w.now = w.now.Add(24 * time.Hour)
	for _, member := range []string{"id1", "id3"} {
		if w.changeLease(member, lease.Claim); w.replication().Protection.Claimed {
			t.Fatalf("%s has claimed the instance", member)
		}
	}
	w.changeLease("id2", lease.Claim)
	w.changeLease("id3", lease.TakeOver)
	w.requireRoles("id1", "id2", true)
	w.changeLease("id2", lease.TakeOver)
	w.requireRoles("id2", "id1", false)
}

// Such a holder may be too far behind to report an obstacle itself.
func TestHolderWithAFullStateDirectoryIsNotReady(t *testing.T) {
	w := armed(t)
	full := Problem{Type: WarnDiskFull, Member: "id2", Severity: api.WarningHigh, Message: "full"}
	w.must(KindWarningReport, WarningReport{Raise: []WarningRaise{{UUID: "w1", Problem: full}}})
	if now, reason := w.s.View().FailoverState(w.replication(), w.now); now != api.FailoverUnprotected {
		t.Errorf("with a full disk it is %s: %s", now, reason)
	}
	w.must(KindWarningReport, WarningReport{Resolve: []string{"w1"}})
	if now, reason := w.s.View().FailoverState(w.replication(), w.now); now != api.FailoverProtected {
		t.Errorf("afterwards it is %s: %s", now, reason)
	}
}

// The successor's host may be running the instance after a takeover that the state has lost.
func TestSuccessorOfAHolderMustConfirmALease(t *testing.T) {
	for name, succeed := range map[string]func(w *world){
		"replacement after a recovery": func(w *world) {
			w.must(KindClusterRecover, ClusterRecover{ID: "recovery", MemberID: "id1", Incarnation: 2})
			token := w.tokenBody("t4", "node2")
			token.Token.Replaces = "id2"
			w.must(KindTokenIssue, token)
			w.claim("t4", "node2", "fp4")
			w.admit("id4", "node2", "fp4")
			w.must(KindMemberActivate, MemberActivate{ID: "id4"})
		},
		"restore on the holder": func(w *world) {
			m := Member{ID: "id4", Fingerprint: "fp4", CommandVersion: CommandVersion}
			w.must(KindClusterRestore, ClusterRestore{ClusterID: "c2", Member: m, Name: "node2", Address: "10.0.0.9:8443"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := armed(t)
			succeed(w)
			if got := w.s.View().Unconfirmed(w.replication()); got != "node2" {
				t.Fatalf("the lease awaits the confirmation of %q", got)
			}
			w.changeLease("id4", LeaseConfirm)
			if _, ok := w.s.View().Lease("i1"); !ok {
				t.Error("the confirmation has no effect")
			}
		})
	}
}

func TestProtectionAllowsOnlyProxiesWithoutARelay(t *testing.T) {
	w := armed(t)
	proxy := func(listen, nat string) InstanceUpdate {
		return w.editDevices("i1", func(devices map[string]map[string]string) {
			devices["web"] = map[string]string{"type": "proxy", "listen": listen, "connect": "tcp:0.0.0.0:80", "nat": nat}
		})
	}
	for _, listen := range []string{"tcp:0.0.0.0:80", "tcp::80", "tcp:192.0.2.1:80,81", "udp:[2001:db8::1]:53"} {
		w.must(KindInstanceUpdate, proxy(listen, "true"))
		w.refused(api.BadRequest, KindInstanceUpdate, proxy(listen, "false"))
	}
	for _, listen := range []string{"tcp:127.0.0.2:80", "tcp:[::1]:80", "tcp:[::1%lo]:80", "tcp:[::ffff:127.0.0.1]:80"} {
		w.refused(api.BadRequest, KindInstanceUpdate, proxy(listen, "true"))
	}
}

// released is armed after a shutdown of its owner. It returns the sequence number of the release.
func released(t *testing.T) (*world, uint64) {
	w := armed(t)
	w.changeLease("id1", LeaseRelease)
	w.changeLease("id1", LeaseDisarm)
	w.changeLease("id2", LeaseRelease)
	w.changeLease("id2", LeaseAdopt)
	if r := w.replication(); r.Protection.Released || r.Promotion != nil {
		t.Fatalf("an armed lease or the holder has released the instance: %+v", r)
	}
	w.changeLease("id1", LeaseRelease)
	return w, w.replication().Protection.Seq
}

func TestEitherTheHolderAdoptsAReleasedInstanceOrItsOwnerTakesItBack(t *testing.T) {
	late := func(member string, verb lease.Verb, seq uint64) LeaseChanges {
		return LeaseChanges{Member: member, Changes: []LeaseChange{{Instance: "i1", Command: lease.Command{Verb: verb, Seq: seq}}}}
	}
	w, seq := released(t)
	w.must(KindReplicaReport, w.round(2))
	w.changeLease("id3", LeaseAdopt)
	w.requireRoles("id1", "id2", true)
	w.changeLease("id2", LeaseAdopt)
	w.must(KindLeaseChange, late("id1", LeaseDisarm, seq))
	w.requireRoles("id2", "id1", false)
	if r := w.replication(); r.Protection.Released || r.Protection.Draining || r.Activating.Number != 1 {
		t.Errorf("after the adoption: %+v", r)
	}

	for name, end := range map[string]func(w *world){
		"withdrawal": func(w *world) { w.changeLease("id1", LeaseDisarm) },
		"recovery": func(w *world) {
			w.must(KindClusterRecover, ClusterRecover{ID: "recovery", MemberID: "id2", Incarnation: 2})
		},
	} {
		w, seq = released(t)
		end(w)
		w.must(KindLeaseChange, late("id1", LeaseRelease, seq))
		w.must(KindLeaseChange, late("id2", LeaseAdopt, seq))
		w.changeLease("id2", LeaseAdopt)
		if r := w.replication(); r.Protection.Released || r.Promotion != nil {
			t.Errorf("after a %s: %+v", name, r)
		}
	}
}

func TestSuspensionPreventsATakeoverUntilTheNextRound(t *testing.T) {
	w := armed(t)
	suspend := FailoverSuspend{Instances: map[string]SuspensionReport{"i1": {Cause: SuspendedByAge, Rounds: w.replication().Rounds}}}
	w.changeLease("id2", lease.Claim)
	w.must(KindFailoverSuspend, suspend)
	w.changeLease("id2", lease.TakeOver)
	w.requireRoles("id1", "id2", true)
	w.must(KindReplicaReport, w.round(2))
	w.must(KindFailoverSuspend, suspend)
	w.changeLease("id2", lease.TakeOver)
	w.requireRoles("id2", "id1", false)
}

func TestInterimRoundKeepsTheNextHolderAndItsFailure(t *testing.T) {
	w := replicated(t)
	w.must(KindReplicaAssign, ReplicaAssign{Instance: "i1", Epoch: w.replication().Epoch, Holder: "id3"})
	failed, interim := w.round(2), w.round(2)
	failed.Results[0].Round, failed.Results[0].Failure = nil, "full"
	interim.Results[0].Interim = true
	w.must(KindReplicaReport, failed)
	w.must(KindReplicaReport, interim)
	if r := w.replication(); r.Holder != "id2" || r.NextHolder != "id3" || r.Last.Number != 2 || r.Failure != "full" {
		t.Errorf("after an interim round: %+v", r)
	}
}

func TestPhaseFollowsATakeover(t *testing.T) {
	w := armed(t)
	takeover := func(step TakeoverStep) func() {
		return func() {
			w.must(KindReplicaTakeover, ReplicaTakeover{Instance: "i1", Generation: w.instance("i1").Generation, Step: step})
		}
	}
	change := func(member string, verb lease.Verb) func() { return func() { w.changeLease(member, verb) } }
	for n, step := range []struct {
		do   func()
		want TakeoverPhase
	}{
		{change("id2", LeaseAwait), PhaseAwaiting}, {change("id2", lease.Claim), PhaseClaimed}, {change("id2", lease.Cancel), PhaseArmed},
		{change("id1", LeaseDisarm), PhaseDisarmed}, {change("id1", LeaseRelease), PhaseReleased}, {change("id2", LeaseAdopt), PhaseActivating},
		{func() {
			stopped := map[string]string{PowerKey: PowerStopped}
			w.must(KindReplicaActivate, ReplicaActivate{ID: "i1", Generation: w.instance("i1").Generation, Config: stopped})
		}, PhasePromoted},
		{takeover(TakeoverStarting), PhaseStarting}, {takeover(TakeoverFailed), PhasePromoted}, {takeover(TakeoverKeep), PhaseDisarmed},
	} {
		step.do()
		if r := w.replication(); r.Phase() != step.want || r.Phase().IsArmed() != r.Protection.Armed {
			t.Fatalf("step %d: the phase is %d, want %d; %+v", n, r.Phase(), step.want, r)
		}
	}
}
