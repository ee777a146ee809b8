package hosts

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/internal/state/lease"
)

// TestServiceAnswersWithinTenSecondsAtTheShortestTimeout measures the outage of a floating address for a client outside the
// cluster. The container gets its address by DHCP. The test is not parallel, because other labs would delay the start.
func TestServiceAnswersWithinTenSecondsAtTheShortestTimeout(t *testing.T) {
	if os.Getenv("FAILOVER_ALL") == "" {
		t.Skip("run make test-failover")
	}
	for _, leader := range []string{"owner", "third"} {
		t.Run(leader+" leads", func(t *testing.T) {
			l := formFailoverLab(t, "") // with the default election timeout
			ask := l.serveFromDB()
			l.setTimeout(lease.MinTimeout)
			l.elect(map[string]*host{"owner": l.owner, "third": l.third}[leader])
			l.eventually("the owner answers", ask)

			l.powerOff(l.owner)
			l.eventually("the holder answers", ask)
			outage := time.Since(l.poweredOff)
			l.requireTakeover()
			load, _ := os.ReadFile("/proc/loadavg")
			t.Logf("the takeover took %s, and the outage %s, at a load of %s", l.replica().Promotion.At.Sub(l.poweredOff).Round(time.Millisecond),
				outage.Round(time.Millisecond), strings.Fields(string(load))[0])
			if outage > 10*time.Second {
				t.Error("the outage is too long")
			}
		})
	}
}

// serveFromDB gives db a TCP service behind a floating address, and returns a function that makes one request from the hub.
func (l *failoverLab) serveFromDB() (ask func() error) {
	const service = `::respawn:/bin/udhcpc -f -i eth1 -t 20 -T 1 -s /root/configure
::respawn:/bin/nc -ll -p 80 -e /bin/busybox echo hello
`
	l.owner.feed(beacon+"\n"+service, "file", "push", "-", "db/etc/inittab")
	l.owner.sh(`for member in owner holder third; do incus network create br0 --target $member; done
		incus network create br0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv6.address=none
		incus config device add db eth1 nic network=br0 name=eth1 ipv4.address=10.9.0.5
		incus network forward create br0 192.0.2.50 target_address=10.9.0.5
		incus restart --force db`, "")
	l.awaitProtected()

	hub := l.at(l.hub)
	bridge, err := hub.LinkByName("hub")
	l.must(err)
	client, err := netlink.ParseAddr("192.0.2.1/24")
	l.must(err)
	l.must(hub.AddrAdd(bridge, client))
	return func() error {
		return socketSite{l.lab, l.hub}.do(func() error {
			const timeout = 200 * time.Millisecond
			conn, err := net.DialTimeout("tcp", "192.0.2.50:80", timeout)
			if err != nil {
				return err
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(5 * timeout))
			if answer, err := io.ReadAll(conn); string(answer) != "hello\n" {
				return fmt.Errorf("the answer is %q (%v)", answer, err)
			}
			return nil
		})
	}
}

// timeoutChanges ends with only the kernel enforcing a lease whose deadline was once minutes away.
func timeoutChanges(l *failoverLab) {
	l.setTimeout(lease.MaxTimeout)
	l.requireNoFailover(2 * lease.MaxTimeout.RenewInterval())
	l.setTimeout(lease.MinTimeout)
	l.must(syscall.Kill(l.guardOf(l.owner), syscall.SIGSTOP)) // its replacement fits into the shortest lease
	l.requireNoFailover(lease.MinTimeout.Duration())
	l.signalAll(l.owner, syscall.SIGSTOP)
	l.requireTakeover()
	l.signalAll(l.owner, syscall.SIGCONT)
	l.requireReturn()
}

// allLosePower boots the owner later than a takeover would need, and requires the write that no round has sent.
func allLosePower(l *failoverLab) {
	l.eventually("a write", l.write)
	for _, h := range l.hosts() { // at one moment, so that none takes over
		l.isolate(h)
	}
	for _, h := range l.hosts() {
		l.powerOff(h)
	}
	l.reconnect(l.holder)
	l.reconnect(l.third)
	startAll(l.holder, l.third)
	l.holder.await("incus replica list -f csv -c fm", "PROTECTED,the holder waits up to 5m0s")
	time.Sleep(takeoverTime) // no takeover may happen in this time
	l.powerOn(l.owner)
	l.awaitBeacon(dbMAC)
	l.requireHeard(l.owner)
	l.requireWrites("db", time.Now())
}
