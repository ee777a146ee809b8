package hosts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"incusd/test/internal/binaries"
)

func TestKernelFencesAHungOwner(t *testing.T) {
	t.Parallel()
	l := newFailoverLab(t)
	// A new interface has a fence, also after the guard was replaced.
	l.must(syscall.Kill(l.guardOf(l.owner), syscall.SIGKILL))
	l.owner.kill()
	l.owner.start()
	l.owner.sh("incus restart --force db", "")
	l.awaitBeacon(dbMAC)

	l.signalAll(l.owner, syscall.SIGSTOP)
	l.owner.sh("nft flush ruleset", "")
	l.awaitSilence()
	l.owner.sh("nft flush ruleset", "")
	l.requireTakeover()
	l.signalAll(l.owner, syscall.SIGCONT)
	l.requireReturn()
	l.requireUninterrupted(plainMAC)
	l.holder.sh("incus info db", "Failover: PROTECTED")
}

// TestFailoverScenarios needs about a minute for each scenario, most of it waiting.
func TestFailoverScenarios(t *testing.T) {
	if os.Getenv("FAILOVER_ALL") == "" {
		t.Skip("run make test-failover")
	}
	t.Parallel()
	owner := func(l *failoverLab) *host { return l.owner }
	holder := func(l *failoverLab) *host { return l.holder }
	third := func(l *failoverLab) *host { return l.third }
	for _, s := range []struct {
		name string
		lab  func(*testing.T) *failoverLab
		run  func(*failoverLab)
	}{
		{"host death with ten containers", newFailoverLab, hostDiesWithManyContainers},
		{"host death during writes", newFailoverLab, hostDiesDuringWrites},
		{"partition", newFailoverLab, partition((*failoverLab).isolate)},
		{"owner cannot receive", newFailoverLab, partition((*failoverLab).dropInput)},
		{"owner cannot send", newFailoverLab, partition((*failoverLab).dropOutput)},
		{"holder crashes during its claim", newFailoverLab, holderCrashesDuringClaim},
		{"holder dies during its claim", newFailoverLab, holderDiesDuringClaim},
		{"leader dies during the claim", newFailoverLab, leaderDiesDuringClaim},
		{"new owner dies before the former one returns", newFailoverLab, newOwnerDies},
		{"daemon dead, then quorum lost", newFailoverLab, daemonDiesThenQuorum},
		{"daemon dies during a round", newFailoverLab, daemonDiesDuringRound},
		{"guard hangs, then daemon hangs", newFailoverLab, guardThenDaemonHangs},
		{"frozen and thawed", newFailoverLab, frozenAndThawed},
		{"timeout changes, then the owner hangs", newFailoverLab, timeoutChanges},
		{"all members lose power", newFailoverLab, allLosePower},
		{"port taken on the holder", newFailoverLab, portTakenOnTheHolder},
		{"rolling upgrade", newFailoverLab, rollingUpgrade},
		{"witness: rolling upgrade", newWitnessLab, rollingUpgrade},
		{"witness: owner dies as leader", newWitnessLab, ledBy(owner, ownerDies)},
		{"witness: owner dies as follower", newWitnessLab, ledBy(holder, ownerDies)},
		{"witness: holder dies as leader", newWitnessLab, ledBy(holder, bystanderDies(holder))},
		{"witness: holder dies as follower", newWitnessLab, ledBy(owner, bystanderDies(holder))},
		{"witness: witness dies", newWitnessLab, bystanderDies(third)},
		{"witness: link breaks, owner leads", newWitnessLab, ledBy(owner, linkBreaks)},
		{"witness: link breaks, holder leads", newWitnessLab, ledBy(holder, linkBreaks)},
	} {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			s.run(s.lab(t))
		})
	}
}

func ledBy(leader func(*failoverLab) *host, run func(*failoverLab)) func(*failoverLab) {
	return func(l *failoverLab) {
		l.elect(leader(l))
		run(l)
	}
}

func ownerDies(l *failoverLab) {
	l.powerOff(l.owner)
	l.requireTakeover()
	l.powerOn(l.owner)
	l.requireReturn()
}

// hostDiesWithManyContainers has few enough containers not to starve the parallel scenarios. The benchmark has 30.
func hostDiesWithManyContainers(l *failoverLab) {
	for n := range 9 {
		l.owner.incus("launch", "tiny", fmt.Sprint("c", n), "--target", "owner",
			"-c", "replication.interval=1m", "-c", "replication.target=holder", "-c", "replication.failover=auto")
	}
	l.owner.await("incus replica list -f csv | grep -c ,PROTECTED", "^10$")
	l.powerOff(l.owner)
	l.requireTakeover()
	l.holder.await("incus list -f csv -c sL | grep -c RUNNING,holder", "^10$")
	l.powerOn(l.owner)
	l.requireReturn()
}

// hostDiesDuringWrites kills the owner right after the report of a scheduled round that has overlapped with writes.
func hostDiesDuringWrites(l *failoverLab) {
	l.owner.incus("config", "set", "db", "replication.interval=10s")
	want := l.replica().Round + 2
	l.eventually("two more rounds are reported", func() error {
		if err := l.write(); err != nil || l.replica().Round < want {
			return errors.Join(err, errors.New("they are not"))
		}
		return nil
	})
	l.eventually("a write follows the round", l.write)
	ownerDies(l)
	l.holder.await("incus replica diverged recover db db-old && echo recovered", "recovered$")
	l.requireWrites("db-old", time.Now())
}

// daemonDiesDuringRound kills the daemon while it has db frozen for a round.
func daemonDiesDuringRound(l *failoverLab) {
	const isHeld = "ls $INCUS_DIR/containers/*/held"
	l.owner.await(fmt.Sprintf(`kill -CONT %[1]d; incus exec db -- busybox dd if=/dev/urandom of=/big bs=1M count=20 2>/dev/null
		timeout 10 incus replica sync db >/dev/null 2>&1 &
		timeout 10 sh -c 'until %[2]s; do :; done' >/dev/null 2>&1; kill -STOP %[1]d; %[2]s`, l.owner.daemon.PID(), isHeld), "/held$")
	l.awaitSilence()
	l.owner.kill()
	l.awaitBeacon(dbMAC)
	l.requireHeard(l.owner)
}

func partition(cut func(*failoverLab, *host)) func(*failoverLab) {
	return func(l *failoverLab) {
		cut(l, l.owner)
		l.awaitSilence()
		l.owner.await("incus list -f csv -c ns 2>/dev/null", "db,FROZEN\nplain,RUNNING")
		l.owner.sh("! incus resume db", "has no failover lease")
		l.requireTakeover()
		l.reconnect(l.owner)
		l.requireReturn()
		l.requireUninterrupted(plainMAC)
	}
}

// provokeClaim isolates the owner, and waits for the holder's claim.
func provokeClaim(l *failoverLab) {
	l.isolate(l.owner)
	l.holder.await("incus replica list -f csv", ",CLAIMED")
}

func holderCrashesDuringClaim(l *failoverLab) {
	provokeClaim(l)
	l.holder.kill()
	l.holder.start()
	l.requireTakeover()
	l.reconnect(l.owner)
	l.requireReturn()
	l.requireUninterrupted(plainMAC)
}

// holderDiesDuringClaim requires that the owner resumes db, and that the returning holder does not act on its old claim.
func holderDiesDuringClaim(l *failoverLab) {
	init := l.owner.initOf("db")
	provokeClaim(l)
	l.powerOff(l.holder)
	l.awaitSilence()
	l.reconnect(l.owner)
	l.awaitBeacon(dbMAC)
	l.requireUninterrupted(plainMAC)
	l.forgetInterruptions()
	l.powerOn(l.holder)
	l.requireNoFailover(takeoverTime)
	l.awaitProtected()
	if l.owner.initOf("db") != init {
		l.t.Error("db was restarted")
	}
}

// leaderDiesDuringClaim requires that the takeover waits for a quorum.
func leaderDiesDuringClaim(l *failoverLab) {
	provokeClaim(l)
	l.powerOff(l.third)
	time.Sleep(takeoverTime) // no takeover may happen in this time
	l.requireHeard(l.owner)
	l.powerOn(l.third)
	l.requireTakeover()
	l.reconnect(l.owner)
	l.requireReturn()
	l.requireUninterrupted(plainMAC)
}

// newOwnerDies requires that the former owner does not resume its frozen copy, although no other copy runs.
func newOwnerDies(l *failoverLab) {
	l.isolate(l.owner)
	l.requireTakeover()
	l.powerOff(l.holder)
	l.reconnect(l.owner)
	l.awaitGuardExit(l.owner)
	l.powerOn(l.holder)
	l.requireReturn()
	l.requireWrites("db", time.Now())
	l.requireUninterrupted(plainMAC)
}

func daemonDiesThenQuorum(l *failoverLab) {
	l.owner.kill()
	l.requireNoFailover(takeoverTime)
	l.third.kill()
	l.requireNoFailover(takeoverTime)
}

func guardThenDaemonHangs(l *failoverLab) {
	l.must(syscall.Kill(l.guardOf(l.owner), syscall.SIGSTOP))
	l.requireNoFailover(takeoverTime)
	l.must(l.owner.daemon.Signal(syscall.SIGSTOP))
	l.requireNoFailover(takeoverTime)
}

// frozenAndThawed takes both other members away from a container with a hot-plugged interface and a floating address.
func frozenAndThawed(l *failoverLab) {
	l.owner.sh(`for member in owner holder third; do incus network create br0 --target $member; done
		incus network create br0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv6.address=none
		incus config device add db eth1 nic network=br0 name=eth1 ipv4.address=10.9.0.5
		incus network forward create br0 192.0.2.50 target_address=10.9.0.5
		tc filter show dev $(incus config get db volatile.eth1.host_name) ingress`, "incus_fence")
	const floating = "ip -o address show to 192.0.2.50"
	l.owner.await(floating, `valid_lft \d+sec`)
	l.holder.kill()
	l.third.kill()
	l.awaitSilence()
	l.owner.await("incus list -f csv -c ns 2>/dev/null", "db,FROZEN")
	l.owner.await(floating, "^$")
	l.third.start()
	l.owner.await(floating, `valid_lft \d+sec`)
	l.awaitBeacon(dbMAC)
	l.owner.await("incus config set cluster.failover_paused=true; "+floating, "valid_lft forever")
	l.requireHeard(l.owner)
	l.requireUninterrupted(plainMAC)
}

// rollingUpgrade upgrades twice. The first pass gives each host a binary of its own, which the second one unlinks under the
// running daemon and guard. Owner and holder are the leader when they stop.
func rollingUpgrade(l *failoverLab) {
	for range 2 {
		for _, h := range l.hosts() {
			if h != l.third {
				l.elect(h)
			}
			h.program = filepath.Join(l.dir, h.name+"-incusd")
			h.sh(fmt.Sprintf("cp %s/incusd %[2]s.new; mv %[2]s.new %[2]s", binaries.Dir, h.program), "")
			h.stop()
			h.start()
			l.holder.awaitVoters()
		}
		l.eventually("the guard runs the new binary", func() error {
			running, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", l.guardOf(l.owner)))
			if err == nil && running != l.owner.program {
				err = fmt.Errorf("it runs %s", running)
			}
			return err
		})
	}
	l.requireNoFailover(takeoverTime)
	l.t.Logf("db was %s", l.trace(dbMAC))
	ownerDies(l) // the upgraded members still protect db
}

// settledTime exceeds the time after which a silent member is offline, and that after which an offline holder is replaced.
const settledTime = 55 * time.Second

// bystanderDies kills a member other than the owner.
func bystanderDies(victim func(*failoverLab) *host) func(*failoverLab) {
	return func(l *failoverLab) {
		l.powerOff(victim(l))
		l.owner.await("incus config set user.survived=true && echo written", "written$")
		l.requireNoFailover(settledTime)
		l.owner.incus("launch", "tiny", "new")
		l.powerOn(victim(l))
		l.holder.awaitVoters()
		l.awaitProtected()
		l.requireNoFailover(0)
	}
}

// linkBreaks partitions the servers from each other. Both still reach the witness.
func linkBreaks(l *failoverLab) {
	l.drop(l.owner, "input", "ip saddr "+l.holder.address)
	l.drop(l.holder, "input", "ip saddr "+l.owner.address)
	l.requireNoFailover(settledTime)
	l.third.await("incus config set user.survived=true && echo written", "written$")
	l.reconnect(l.owner)
	l.reconnect(l.holder)
	l.holder.awaitVoters()
	l.awaitProtected()
	l.requireNoFailover(0)
}
