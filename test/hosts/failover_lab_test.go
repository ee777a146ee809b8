package hosts

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/host/fence"
	"incusd/internal/state/lease"
	"incusd/test/internal/servers"
)

const (
	// The MAC addresses of the containers db and plain begin with observedPrefix.
	dbMAC, plainMAC = "02:00:00:00:00:db", "02:00:00:00:00:01"
	// beacon is an inittab with which a container sends ten echo requests per second, wherever it starts.
	beacon = `::respawn:/bin/sh -c "ip address add 10.77.0.2/24 broadcast + dev eth0; exec ping -q -i 0.1 10.77.0.255"`
	// sharedCPUs prevents spurious elections among the daemons of parallel labs. The leases do not depend on it.
	sharedCPUs = "INCUS_ELECTION_TIMEOUT=1000"
	// longestGap is how long an uninterrupted container may be silent on a loaded host.
	longestGap = 2 * time.Second
	// takeoverTime exceeds the time from a failure to the takeover.
	takeoverTime = 30 * time.Second
)

// A failoverLab has three members and an observer. The owner runs the protected container db, whose replica is on the
// holder, and the unprotected container plain. Labs share nothing, so they can run in parallel.
type failoverLab struct {
	*lab
	*observer
	owner, holder, third *host
	// written has the acknowledged writes of db: the time of each, by the line that it has appended to /data.
	written map[string]time.Time
	writes  int
	// reported is the capture time of the newest replica that the test has seen reported.
	reported time.Time
	// poweredOff is the time just before the last powerOff took effect.
	poweredOff time.Time
}

// newFailoverLab returns a lab of three servers, which the third one leads.
func newFailoverLab(t *testing.T) *failoverLab {
	l := formFailoverLab(t, "", sharedCPUs)
	l.elect(l.third)
	return l
}

// newWitnessLab returns a lab whose third member is a witness.
func newWitnessLab(t *testing.T) *failoverLab { return formFailoverLab(t, "--witness", sharedCPUs) }

// forming serializes the setup of labs, which is their busiest phase.
var forming sync.Mutex

func formFailoverLab(t *testing.T, thirdFlags string, env ...string) *failoverLab {
	forming.Lock()
	defer forming.Unlock()
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "nft")
	l := &failoverLab{lab: newLab(t), written: map[string]time.Time{}}
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	l.env = env
	l.must(os.Chmod(l.dir, 0o711))
	l.owner, l.holder, l.third = l.host("owner", "192.0.2.101"), l.host("holder", "192.0.2.102"), l.host("third", "192.0.2.103")
	l.owner.sh(`incus config set core.https_address=192.0.2.101; incus cluster enable owner; incus storage create local dir
		incus profile device add default root disk path=/ pool=local; incus profile device add default eth0 nic nictype=bridged parent=lan
		incus image import --alias tiny `+servers.TinyImage(t), "")
	join := func(h *host, flags string) {
		token := l.owner.sh("incus cluster add -q "+h.name+" "+flags, "")
		h.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %q}", h.address, token), "admin", "init", "--preseed")
	}
	join(l.holder, "")
	join(l.third, thirdFlags)
	l.observer = newObserver(l.lab, l.hosts())
	t.Cleanup(l.cleanUp)
	for name, mac := range map[string]string{"db": dbMAC, "plain": plainMAC} {
		l.owner.incus("create", "tiny", name, "--target", "owner", "-d", "eth0,hwaddr="+mac)
		l.owner.feed(beacon+"\n", "file", "push", "-", name+"/etc/inittab")
		l.owner.incus("start", name)
	}
	l.must(l.write())
	l.owner.incus("config", "set", "db", "replication.interval=1m", "replication.target=holder", "replication.failover=auto")
	l.awaitProtected()
	l.holder.awaitVoters()
	l.awaitBeacon(dbMAC)
	l.awaitBeacon(plainMAC)
	l.forgetInterruptions()
	return l
}

func (l *failoverLab) hosts() []*host { return []*host{l.owner, l.holder, l.third} }

// cleanUp undoes whatever a scenario has left broken, and deletes the containers.
func (l *failoverLab) cleanUp() {
	for _, h := range l.hosts() {
		l.signalAll(h, syscall.SIGCONT)
		l.reconnect(h)
	}
	startAll(l.hosts()...)
	l.holder.await("incus list -f csv -c n | xargs -r incus delete --force && echo deleted", "deleted$")
	for _, h := range l.hosts() {
		l.awaitGuardExit(h)
	}
}

func (l *failoverLab) awaitProtected() {
	l.t.Helper()
	l.holder.await("incus replica sync db && incus replica list -f csv -c nf", "db,PROTECTED")
	l.replica()
}

// setTimeout sets cluster.failover_timeout, and waits until the lease of db has it.
func (l *failoverLab) setTimeout(timeout lease.Timeout) {
	l.t.Helper()
	seconds := fmt.Sprint(timeout.Duration().Seconds())
	l.holder.incus("config", "set", "cluster.failover_timeout="+seconds)
	l.holder.await("incus replica list -f yaml", "failover_timeout: "+seconds+`\b`)
}

// elect makes a server the leader.
func (l *failoverLab) elect(h *host) {
	l.t.Helper()
	h.await("incus admin cluster transfer-leader "+h.name+" || true; incus cluster list -f csv -c nr", "(?m)^"+h.name+",.*database-leader")
}

// replica returns the holder's report about db.
func (l *failoverLab) replica() api.Replica {
	l.t.Helper()
	var all []api.Replica
	l.must(json.Unmarshal([]byte(l.holder.incus("replica", "list", "-f", "json")), &all))
	r := all[slices.IndexFunc(all, func(r api.Replica) bool { return r.Instance == "db" })]
	if r.Promotion == nil {
		l.reported = r.CapturedAt
	}
	return r
}

// write appends a new line to /data in db. It fails while a round has frozen the container.
func (l *failoverLab) write() error {
	l.writes++
	line := strconv.Itoa(l.writes)
	if output, err := l.owner.try("incus exec db -- sh -c 'echo " + line + " >>/data'"); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	l.written[line] = time.Now()
	return nil
}

// guardOf returns the PID of a host's guard; 0 if it has none.
func (l *failoverLab) guardOf(h *host) int {
	for pid, args := range h.processes() {
		if strings.HasPrefix(args, "incusd failover-guard ") {
			return pid
		}
	}
	return 0
}

func (l *failoverLab) awaitGuardExit(h *host) {
	l.t.Helper()
	l.eventually("the guard of "+h.name+" exits", func() error {
		if pid := l.guardOf(h); pid != 0 {
			return fmt.Errorf("process %d runs", pid)
		}
		return nil
	})
}

// signalAll signals the daemon and the guard of a host.
func (l *failoverLab) signalAll(h *host, signal syscall.Signal) {
	if h.daemon != nil {
		l.must(h.daemon.Signal(signal))
	}
	if pid := l.guardOf(h); pid != 0 {
		l.must(syscall.Kill(pid, signal))
	}
}

// drop discards the packets of a host that an nftables expression matches at a hook.
func (l *failoverLab) drop(h *host, hook, match string) {
	l.t.Helper()
	h.sh(fmt.Sprintf("nft 'add table inet cut; add chain inet cut %[1]s {type filter hook %[1]s priority 0; }; add rule inet cut %[1]s %[2]s drop'", hook, match), "")
}

func (l *failoverLab) dropInput(h *host)  { l.drop(h, "input", "iifname eth0") }
func (l *failoverLab) dropOutput(h *host) { l.drop(h, "output", "oifname eth0") }

func (l *failoverLab) isolate(h *host) {
	l.dropInput(h)
	l.dropOutput(h)
}

func (l *failoverLab) reconnect(h *host) { h.sh("nft 'add table inet cut; delete table inet cut'", "") }

// powerOff kills the daemon, the guard and the containers of a host. Its peers get no answer, not even a reset.
func (l *failoverLab) powerOff(h *host) {
	l.t.Helper()
	var inits []int
	for line := range strings.FieldsSeq(h.incus("list", "-f", "csv", "-c", "Lp")) {
		member, field, _ := strings.Cut(line, ",")
		if pid, err := strconv.Atoi(field); err == nil && member == h.name {
			inits = append(inits, pid)
		}
	}
	l.poweredOff = time.Now()
	l.isolate(h)
	l.signalAll(h, syscall.SIGKILL)
	h.kill()
	for _, pid := range inits {
		l.must(syscall.Kill(pid, syscall.SIGKILL))
	}
}

func (l *failoverLab) powerOn(h *host) {
	l.t.Helper()
	l.reconnect(h)
	h.start()
}

// awaitBeacon waits for the next echo request of a container.
func (l *failoverLab) awaitBeacon(mac string) {
	l.t.Helper()
	since := time.Now()
	l.eventually(mac+" is on the network", func() error {
		if t := l.trace(mac); t.last.Before(since) {
			return fmt.Errorf("it is silent; %s", t)
		}
		return nil
	})
}

// awaitSilence waits until db is off the network.
func (l *failoverLab) awaitSilence() {
	l.t.Helper()
	l.eventually("db is silent", func() error {
		if t := l.trace(dbMAC); time.Since(t.last) < time.Second {
			return fmt.Errorf("it is %s", t)
		}
		return nil
	})
}

// requireHeard requires that db has been on exactly these hosts, one after the other.
func (l *failoverLab) requireHeard(hosts ...*host) {
	l.t.Helper()
	var want []string
	for _, h := range hosts {
		want = append(want, h.name)
	}
	if got := l.trace(dbMAC).members; !slices.Equal(got, want) {
		l.t.Fatalf("the observer has heard db on %v, want %v", got, want)
	}
}

// requireUninterrupted requires that a container is on the owner, and has been neither fenced, frozen nor restarted.
func (l *failoverLab) requireUninterrupted(mac string) {
	l.t.Helper()
	l.awaitBeacon(mac)
	if t := l.trace(mac); !slices.Equal(t.members, []string{"owner"}) || t.breaks > 0 || t.gap > longestGap {
		l.t.Fatalf("%s was interrupted: %s", mac, t)
	}
}

// requireNoFailover requires that both containers stay uninterrupted for a time.
func (l *failoverLab) requireNoFailover(during time.Duration) {
	l.t.Helper()
	time.Sleep(during)
	l.requireUninterrupted(dbMAC)
	l.requireUninterrupted(plainMAC)
}

// requireTakeover waits until the holder runs db, with data that is at least as new as the last reported replica.
func (l *failoverLab) requireTakeover() {
	l.t.Helper()
	l.eventually("the observer hears the holder", func() error {
		if t := l.trace(dbMAC); len(t.members) < 2 {
			return fmt.Errorf("db was %s", t)
		}
		return nil
	})
	l.awaitBeacon(dbMAC)
	l.t.Logf("db was %s", l.trace(dbMAC))
	l.holder.await("incus exec db -- true && echo running", "^running$")
	promoted := l.replica().Promotion
	if promoted == nil || promoted.CapturedAt.Before(l.reported) {
		l.t.Fatalf("the promotion is %+v, although a replica of %s was reported", promoted, l.reported)
	}
	l.requireWrites("db", promoted.CapturedAt)
	l.requireHeard(l.owner, l.holder)
}

// requireWrites requires that a container has every write that was acknowledged before a time.
func (l *failoverLab) requireWrites(container string, before time.Time) {
	l.t.Helper()
	var data string
	l.eventually("read the data of "+container, func() (err error) {
		data, err = l.holder.try("incus file pull " + container + "/data -")
		return err
	})
	lines := strings.Fields(data)
	for line, at := range l.written {
		if at.Before(before) && !slices.Contains(lines, line) {
			l.t.Fatalf("%s lacks write %s, which was acknowledged %s before %s; it has %v", container, line, before.Sub(at), before, lines)
		}
	}
}

// requireReturn waits until db is protected again: by the former owner or, if that has returned late, by the third server.
// The former owner's container must have stayed silent until it was killed.
func (l *failoverLab) requireReturn() {
	l.t.Helper()
	l.holder.await("incus replica list -f csv -c nohf", "db,holder,(owner|third),PROTECTED")
	l.holder.await("incus replica diverged list -f csv -c nLa", "db,owner,YES")
	l.awaitGuardExit(l.owner)
	l.awaitBeacon(dbMAC)
	l.requireHeard(l.owner, l.holder)
}
