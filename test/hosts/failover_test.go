package hosts

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/fence"
	"incusd/test/servers"
)

// protectedMAC is the address of the protected container.
var protectedMAC = net.HardwareAddr{0x02, 0, 0, 0, 0, 0xdb}

// A failoverLab has three members. The owner runs the protected container db, whose replica is on the holder, and the
// unprotected container plain. Each member's bridge "lan" has its own cable to an observer, which no partition affects.
type failoverLab struct {
	*lab
	third, owner, holder *host

	mu sync.Mutex
	// heard has the members from which the observer has received frames of db, in order and without repetitions.
	heard []string
	last  time.Time
}

func newFailoverLab(t *testing.T) *failoverLab {
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "nft")
	l := &failoverLab{lab: newLab(t)}
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	l.must(os.Chmod(l.dir, 0o711))
	hosts := l.three()
	l.third, l.owner, l.holder = hosts[0], hosts[1], hosts[2]
	l.third.sh(`incus config set core.https_address=192.0.2.101; incus cluster enable `+l.third.name+`; incus storage create local dir
		incus profile device add default root disk path=/ pool=local; incus profile device add default eth0 nic nictype=bridged parent=lan
		incus image import --alias tiny `+servers.TinyImage(t), "")
	for _, h := range hosts[1:] {
		h.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %q}", h.address, l.third.token(h.name)), "admin", "init", "--preseed")
	}
	l.observe(hosts)
	t.Cleanup(func() {
		for _, h := range hosts {
			l.signalAll(h, syscall.SIGCONT)
			if h.daemon == nil {
				h.start()
			}
		}
		l.third.await("incus list -f csv -c n | xargs -r incus delete --force && echo deleted", "deleted$")
		for _, h := range hosts {
			l.eventually("the guard exits", func() error { return unlessZero(l.guardOf(h)) })
		}
	})
	l.owner.sh(fmt.Sprintf(`incus launch tiny plain --target %[1]s
		incus launch tiny db --target %[1]s -d eth0,hwaddr=%[3]s
		incus exec db -- sh -c 'echo replicated >/data'
		incus config set db replication.interval=1m replication.target=%[2]s replication.failover=auto`, l.owner.name, l.holder.name, protectedMAC), "")
	l.owner.await("incus replica sync db && incus replica list -f csv", ",PROTECTED")
	l.talk()
	return l
}

func unlessZero(pid int) error {
	if pid != 0 {
		return fmt.Errorf("process %d runs", pid)
	}
	return nil
}

// talk makes db send frames continuously on its owner.
func (l *failoverLab) talk() {
	// A round may freeze the container for a moment.
	l.owner.await(`incus exec db -- sh -c 'ip address add 10.77.0.2/24 broadcast + dev eth0; setsid ping -i 0.1 10.77.0.255 </dev/null >/dev/null 2>&1 &' &&
		echo talking`, "talking$")
	l.awaitAudible()
}

func (l *failoverLab) observe(hosts []*host) {
	hub, cables := l.at(l.hub), map[int]string{}
	for _, h := range hosts {
		name := "ear-" + h.name
		l.must(hub.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: "eth1", PeerNamespace: netlink.NsFd(int(h.ns))}))
		l.up(hub, name)
		link, err := hub.LinkByName(name)
		l.must(err)
		cables[link.Attrs().Index] = h.name
		h.sh("ip link add lan up type bridge; ip link set eth1 up master lan", "")
	}
	var fd int
	l.must(socketSite{l.lab, l.hub}.do(func() (err error) {
		const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, allProtocols)
		return err
	}))
	socket := os.NewFile(uintptr(fd), "observer")
	raw, err := socket.SyscallConn()
	l.must(err)
	var reader sync.WaitGroup
	reader.Go(func() {
		frame := make([]byte, 14)
		_ = raw.Read(func(fd uintptr) bool { // until the socket is closed
			for {
				_, from, err := unix.Recvfrom(int(fd), frame, 0)
				if err != nil {
					return false
				}
				if member := cables[from.(*unix.SockaddrLinklayer).Ifindex]; member != "" && bytes.Equal(frame[6:12], protectedMAC) {
					l.hear(member)
				}
			}
		})
	})
	l.t.Cleanup(func() {
		socket.Close()
		reader.Wait()
	})
}

func (l *failoverLab) hear(member string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last = time.Now(); len(l.heard) == 0 || l.heard[len(l.heard)-1] != member {
		l.heard = append(l.heard, member)
	}
}

// awaitAudible waits for the next frame of db.
func (l *failoverLab) awaitAudible() {
	l.t.Helper()
	since := time.Now()
	l.eventually("db is on the network", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.last.Before(since) {
			return errors.New("it is silent")
		}
		return nil
	})
}

func (l *failoverLab) requireHeard(hosts ...*host) {
	l.t.Helper()
	var want []string
	for _, h := range hosts {
		want = append(want, h.name)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if fmt.Sprint(l.heard) != fmt.Sprint(want) {
		l.t.Fatalf("the observer has heard db on %v, want %v", l.heard, want)
	}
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

// signalAll signals the daemon and the guard of a host.
func (l *failoverLab) signalAll(h *host, signal syscall.Signal) {
	if h.daemon != nil {
		l.must(h.daemon.Process.Signal(signal))
	}
	if pid := l.guardOf(h); pid != 0 {
		l.must(syscall.Kill(pid, signal))
	}
}

// requireTakeover waits until the holder runs db with the replicated data.
func (l *failoverLab) requireTakeover() {
	l.t.Helper()
	begun := time.Now()
	l.eventually("the observer hears the holder", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.heard) < 2 {
			return fmt.Errorf("it has heard %v", l.heard)
		}
		return nil
	})
	l.t.Logf("the holder was heard after %s", time.Since(begun).Round(100*time.Millisecond))
	l.holder.await("incus exec db -- cat /data", "^replicated$")
	l.requireHeard(l.owner, l.holder)
}

// requireReturn waits until the former owner holds the replica. Its container must have stayed silent until it was killed.
func (l *failoverLab) requireReturn() {
	l.t.Helper()
	l.holder.await("incus replica list -f csv", l.holder.name+","+l.owner.name+".*,PROTECTED")
	l.eventually("the former owner's guard exits", func() error { return unlessZero(l.guardOf(l.owner)) })
	l.requireHeard(l.owner, l.holder)
}

func TestKernelFencesAHungOwner(t *testing.T) {
	l := newFailoverLab(t)
	plain := l.owner.initOf("plain")
	// A new interface has a fence, also after the guard was replaced.
	l.must(syscall.Kill(l.guardOf(l.owner), syscall.SIGKILL))
	l.owner.kill()
	l.owner.start()
	l.owner.sh("incus restart --force db", "")
	l.talk()

	l.signalAll(l.owner, syscall.SIGSTOP)
	l.owner.sh("nft flush ruleset", "")
	l.requireTakeover()
	l.signalAll(l.owner, syscall.SIGCONT)
	l.requireReturn()
	if l.owner.initOf("plain") != plain {
		t.Error("the unprotected container was restarted")
	}
	l.holder.sh("incus info db", "Failover: PROTECTED")
}

// TestFailoverScenarios needs about a minute for each scenario.
func TestFailoverScenarios(t *testing.T) {
	if os.Getenv("FAILOVER_ALL") == "" {
		t.Skip("run make test-failover")
	}
	const drop = "nft add table inet cut; nft add chain inet cut %[1]s '{type filter hook %[1]s priority 0; }'; nft add rule inet cut %[1]s %[2]s eth0 drop;"
	deaf, mute := fmt.Sprintf(drop, "input", "iifname"), fmt.Sprintf(drop, "output", "oifname")
	partition := func(rules string, meanwhile func(l *failoverLab)) func(*failoverLab) {
		return func(l *failoverLab) {
			l.owner.sh(rules, "")
			l.owner.await("incus list -f csv -c ns 2>/dev/null", "db,FROZEN\nplain,RUNNING")
			l.owner.sh("! incus resume db", "has no failover lease")
			meanwhile(l)
			l.requireTakeover()
			l.owner.sh("nft delete table inet cut", "")
			l.requireReturn()
		}
	}
	// outlasts requires that db is still on its owner's network after the time of a takeover.
	outlasts := func(l *failoverLab) {
		<-time.After(30 * time.Second)
		l.awaitAudible()
		l.requireHeard(l.owner)
	}
	for name, run := range map[string]func(l *failoverLab){
		"host death": func(l *failoverLab) {
			names := []string{"db", "plain"}
			for n := range 29 {
				names = append(names, fmt.Sprint("c", n))
				l.owner.incus("launch", "tiny", names[len(names)-1], "--target", l.owner.name,
					"-c", "replication.interval=1m", "-c", "replication.target="+l.holder.name, "-c", "replication.failover=auto")
			}
			l.owner.await("incus replica list -f csv | grep -c ,PROTECTED", "^30$")
			var inits []int
			for _, name := range names {
				inits = append(inits, l.owner.initOf(name))
			}
			died := time.Now()
			l.signalAll(l.owner, syscall.SIGKILL)
			l.owner.kill()
			for _, pid := range inits {
				l.must(syscall.Kill(pid, syscall.SIGKILL))
			}
			l.requireTakeover()
			l.holder.await("incus list -f csv -c sL | grep -c RUNNING,"+l.holder.name, "^30$")
			l.t.Logf("30 containers run again after %s", time.Since(died).Round(100*time.Millisecond))
			l.owner.start()
			l.requireReturn()
		},
		"partition":     partition(deaf+mute, func(*failoverLab) {}),
		"one way":       partition(deaf, func(*failoverLab) {}),
		"the other way": partition(mute, func(*failoverLab) {}),
		"holder crashes during its claim": func(l *failoverLab) {
			l.owner.sh(deaf+mute, "")
			l.holder.await("incus replica list -f csv", ",CLAIMED")
			l.holder.kill()
			l.holder.start()
			l.requireTakeover()
			l.owner.sh("nft delete table inet cut", "")
			l.requireReturn()
		},
		"daemon dead, then quorum lost": func(l *failoverLab) {
			l.owner.kill()
			outlasts(l)
			l.third.kill()
			outlasts(l)
		},
		"guard hangs": func(l *failoverLab) {
			l.must(syscall.Kill(l.guardOf(l.owner), syscall.SIGSTOP))
			outlasts(l)
		},
		"frozen and thawed, with a hot-plugged interface and a floating address": func(l *failoverLab) {
			l.owner.sh(`for n in 1 2 3; do incus network create br0 --target server$n; done
				incus network create br0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv6.address=none
				incus config device add db eth1 nic network=br0 name=eth1 ipv4.address=10.9.0.5
				incus network forward create br0 192.0.2.50 target_address=10.9.0.5
				tc filter show dev $(incus config get db volatile.eth1.host_name) ingress`, "incus_fence")
			const floating = "ip -o address show to 192.0.2.50"
			l.owner.await(floating, `valid_lft \d+sec`)
			l.holder.kill()
			l.third.kill()
			l.owner.await("incus list -f csv -c ns 2>/dev/null", "db,FROZEN")
			l.owner.await(floating, "^$")
			l.third.start()
			l.owner.await(floating, `valid_lft \d+sec`)
			l.awaitAudible()
			l.owner.await("incus config set cluster.failover_paused=true; "+floating, "valid_lft forever")
			l.requireHeard(l.owner)
		},
	} {
		t.Run(name, func(t *testing.T) { run(newFailoverLab(t)) })
	}
}
