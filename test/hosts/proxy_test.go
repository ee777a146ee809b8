package hosts

import (
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

// A socketSite is a network namespace in which a test listens and connects.
type socketSite struct {
	*lab
	ns netns.NsHandle
}

func (h *host) site() socketSite { return socketSite{h.lab, h.ns} }

func (h *host) siteOf(container string) socketSite {
	ns, err := netns.GetFromPid(h.initOf(container))
	h.must(err)
	h.t.Cleanup(func() { ns.Close() })
	return socketSite{h.lab, ns}
}

func (s socketSite) do(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread is discarded
		if err := netns.Set(s.ns); err != nil {
			done <- err
			return
		}
		done <- f()
	}()
	return <-done
}

// serve answers each client with the name and the client's address.
func (s socketSite) serve(name, network, address string) {
	s.t.Helper()
	s.must(s.do(func() error {
		if network == "udp" {
			c, err := net.ListenPacket(network, address)
			if err != nil {
				return err
			}
			s.t.Cleanup(func() { c.Close() })
			go func() {
				for {
					_, from, err := c.ReadFrom(make([]byte, 1))
					if err != nil {
						return
					}
					_, _ = c.WriteTo(fmt.Appendln(nil, name, from), from)
				}
			}()
			return nil
		}
		listener, err := net.Listen(network, address)
		if err != nil {
			return err
		}
		s.t.Cleanup(func() { listener.Close() })
		go func() {
			for {
				c, err := listener.Accept()
				if err != nil {
					return
				}
				_, _ = c.Read(make([]byte, 1))
				fmt.Fprintln(c, name, c.RemoteAddr())
				c.Close()
			}
		}()
		return nil
	}))
}

func (s socketSite) ask(network, address string) (answer string, err error) {
	err = s.do(func() error {
		c, err := net.DialTimeout(network, address, time.Second)
		if err != nil {
			return err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(2 * time.Second))
		_, _ = c.Write([]byte{0})
		buffer := make([]byte, 100)
		n, err := c.Read(buffer)
		answer = string(buffer[:n])
		return err
	})
	return answer, err
}

// reaches waits for an answer with the prefix.
func (s socketSite) reaches(network, address, prefix string) {
	s.t.Helper()
	s.eventually(network+" "+address+" answers "+prefix, func() error {
		if answer, err := s.ask(network, address); !strings.HasPrefix(answer, prefix) {
			return fmt.Errorf("answer %q, error %v", answer, err)
		}
		return nil
	})
}

// flow opens a UDP socket, and returns a function that waits for an answer with the prefix on it.
func (s socketSite) flow(address string) (reaches func(prefix string)) {
	var c net.Conn
	s.must(s.do(func() (err error) {
		c, err = net.Dial("udp", address)
		return err
	}))
	s.t.Cleanup(func() { c.Close() })
	return func(prefix string) {
		s.t.Helper()
		s.eventually("the flow to "+address+" answers "+prefix, func() error {
			_ = c.SetDeadline(time.Now().Add(time.Second))
			_, _ = c.Write([]byte{0})
			buffer := make([]byte, 100)
			if n, err := c.Read(buffer); !strings.HasPrefix(string(buffer[:n]), prefix) {
				return fmt.Errorf("answer %q, error %v", buffer[:n], err)
			}
			return nil
		})
	}
}

// relays returns the PIDs of the host's relays by device.
func (h *host) relays() map[string]int {
	found := map[string]int{}
	for pid, args := range h.processes() {
		if strings.Contains(args, " proxy-relay ") {
			found[filepath.Base(args)] = pid
		}
	}
	return found
}

func TestRelaysOutliveTheDaemonAndEndWithTheirContainer(t *testing.T) {
	h := withContainers(t)
	const add = "incus config device add a "
	socket := filepath.Join(h.dir, "web.sock")
	h.sh(`incus init tiny a
		incus profile device add default web proxy listen=tcp:0.0.0.0:8080,8081 connect=tcp:127.0.0.1:80-81
		incus start a; incus exec a -- sh -c 'mkdir -p /srv; busybox ln -s `+h.dir+` /srv/out; chown 33:33 /srv'
		`+add+`dns proxy listen=udp:0.0.0.0:5353 connect=udp:127.0.0.1:53
		`+add+`file proxy listen=unix:`+socket+` connect=unix:/srv/app.sock uid=7 gid=8 mode=0660
		`+add+`back proxy bind=instance listen=unix:/srv/back.sock connect=unix:@host uid=5 mode=0600
		`+add+`escape proxy listen=tcp:127.0.0.1:8082 connect=unix:/srv/out/host.sock`, "")
	initPID := h.initOf("a")
	outside, inside, root := h.site(), h.siteOf("a"), fmt.Sprintf("/proc/%d/root", initPID)
	inside.serve("eighty", "tcp", "127.0.0.1:80")
	inside.serve("eighty-one", "tcp", "127.0.0.1:81")
	inside.serve("dns", "udp", "127.0.0.1:53")
	outside.serve("host", "unix", "@host")
	outside.serve("secret", "unix", filepath.Join(h.dir, "host.sock"))
	h.must(os.Chmod(filepath.Join(h.dir, "host.sock"), 0o777))
	h.sh("incus exec a -- busybox ln -s back.sock /srv/app.sock", "")
	works := func() {
		t.Helper()
		outside.reaches("tcp", "192.0.2.101:8080", "eighty 127.0.0.1")
		outside.reaches("tcp", "[::1]:8081", "eighty-one")
		outside.reaches("udp", "127.0.0.9:5353", "dns") // the reply must come from that address
		outside.reaches("unix", socket, "host")         // into the container, and out again
	}
	works()
	h.sh("stat -c %u:%g:%a "+socket+"; incus exec a -- busybox stat -c %u:%g:%a /srv/back.sock", "^7:8:660\n5:0:600$")
	h.sh(fmt.Sprintf("grep -hE '^(CapPrm|NoNewPrivs)' /proc/%d/task/*/status | sort -u", h.relays()["web"]), `^CapPrm:\s0+\nNoNewPrivs:\s1$`)

	// A link in the container leads to no file of the host.
	if answer, err := outside.ask("tcp", "127.0.0.1:8082"); err == nil {
		t.Errorf("the relay left the container: %q", answer)
	}
	h.await("incus info a --show-log=proxy.escape.log", "host.sock: connect: no such file")
	h.sh("! "+add+"x proxy bind=instance listen=unix:/srv/out/x.sock connect=unix:@host; ! test -e "+h.dir+"/x.sock", "no such file")

	// A failure changes nothing.
	before := h.relays()
	outside.serve("taken", "tcp", ":9000")
	h.sh("! incus config device set a escape listen=tcp:127.0.0.1:9000", "Failed to listen on 127.0.0.1:9000: .*address already in use")
	h.sh("! "+add+"x proxy listen=unix:"+socket+" connect=unix:@x", "address already in use")
	h.sh("! incus launch tiny b 2>&1; incus list b -f csv -c s", "(?s)0.0.0.0:8080: address already in use.*STOPPED")
	if after := h.relays(); !maps.Equal(after, before) {
		t.Errorf("relays changed from %v to %v", before, after)
	}
	h.sh("! incus config device set a back listen=unix:/missing/back.sock", "open /missing in the container")
	works()

	before = h.relays()
	h.kill()
	works()
	h.must(syscall.Kill(before["dns"], syscall.SIGKILL))
	h.start()
	works()
	if after := h.relays(); after["web"] != before["web"] || len(after) != len(before) {
		t.Errorf("relays changed from %v to %v", before, after)
	}
	h.must(syscall.Kill(before["web"], syscall.SIGKILL))
	h.must(os.Remove(root + "/srv/back.sock")) // as if init had mounted over it
	works()

	h.kill()
	h.must(syscall.Kill(initPID, syscall.SIGKILL))
	h.eventually("the relays exit", func() error {
		if left := h.relays(); len(left) > 0 {
			return fmt.Errorf("%v", left)
		}
		return nil
	})
	h.start()
	h.await("incus start a; incus list a -f csv -c s", "RUNNING")
	outside.reaches("unix", socket, "host")
	h.sh("incus stop -f a; ! test -e "+socket+"; find $INCUS_DIR/proxies -mindepth 1; find $INCUS_DIR/storage-pools/ -name back.sock", "^$")
	if left := h.relays(); len(left) > 0 {
		t.Errorf("relays are left: %v", left)
	}
}

func TestNATProxyKeepsTheClientsAddress(t *testing.T) {
	h := withContainers(t)
	other := h.host("server2", "192.0.2.102").site()
	const add = "incus config device add a "
	h.sh(`incus network set br0 ipv6.address=fd42::1/64; ip address add fd00::1/128 dev eth0 nodad
		incus launch tiny a -n br0; incus launch tiny b -n br0
		`+add+`web proxy nat=true listen=tcp:0.0.0.0:8080,8081 connect=tcp:0.0.0.0:81,80
		`+add+`web6 proxy nat=true listen=tcp:[::]:8080 connect=tcp:[::]:80`, "")
	address, neighbor := h.addressOf("a"), h.addressOf("b")
	a, b := h.siteOf("a"), h.siteOf("b")
	a.serve("eighty", "tcp", ":80")
	a.serve("eighty-one", "tcp", ":81")
	other.serve("elsewhere", "tcp", ":8080")
	other.reaches("tcp", "192.0.2.101:8080", "eighty-one 192.0.2.102")
	h.site().reaches("tcp", "192.0.2.101:8081", "eighty ")
	h.site().reaches("tcp", "192.0.2.102:8080", "elsewhere")
	h.site().reaches("tcp", "[fd00::1]:8080", "eighty [fd00::1]")
	const bridgeNetfilter = "/proc/sys/net/bridge/bridge-nf-call-iptables"
	if _, err := os.Stat(bridgeNetfilter); err == nil {
		h.sh("echo 1 >"+bridgeNetfilter, "")
		a.reaches("tcp", "192.0.2.101:8081", "eighty 10.9.0.1:")
		b.reaches("tcp", "192.0.2.101:8081", "eighty "+neighbor+":")
		h.sh("echo 0 >"+bridgeNetfilter, "")
	}
	a.reaches("tcp", "192.0.2.101:8081", "eighty 10.9.0.1:")
	b.reaches("tcp", "192.0.2.101:8081", "eighty 10.9.0.1:")

	h.sh("! "+add+"dns proxy nat=true listen=udp:192.0.2.101:5353 connect=udp:"+address+":53", "must be one of the instance's static IPv4 addresses")
	h.sh("incus config device set a eth0 ipv4.address="+address+"; "+add+"dns proxy nat=true listen=udp:192.0.2.101:5353 connect=udp:"+address+":53", "")
	a.serve("dns", "udp", ":53")
	h.sh("! incus config device add b web proxy listen=tcp:192.0.2.101:8081 connect=tcp:127.0.0.1:80", "in use by another proxy device")
	h.site().serve("taken", "tcp", ":9000")
	h.sh("! incus config device set a web listen=tcp:0.0.0.0:9000,9001", "address already in use")

	h.kill()
	other.reaches("udp", "192.0.2.101:5353", "dns 192.0.2.102")
	h.start()
	h.sh("nft flush ruleset", "")
	other.reaches("udp", "192.0.2.101:5353", "dns 192.0.2.102")
	other.reaches("tcp", "192.0.2.101:8081", "eighty 192.0.2.102")
	h.sh("incus stop -f a; nft list ruleset | grep proxy || true", "^$")
}

func TestNATProxyOnAnOverlay(t *testing.T) {
	one, two := twoMembers(t)
	one.sh(`incus network set br0 bridge.mode=overlay; incus create tiny a -n br0 --target server1
		incus config device add a web proxy nat=true listen=tcp:192.0.2.101:8080 connect=tcp:0.0.0.0:80
		incus start a; incus launch tiny b -n br0 --target server2`, "")
	one.addressOf("a")
	one.addressOf("b")
	a, b := one.siteOf("a"), two.siteOf("b")
	a.serve("web", "tcp", ":80")
	two.site().reaches("tcp", "192.0.2.101:8080", "web 192.0.2.102:")
	a.reaches("tcp", "192.0.2.101:8080", "web 10.9.0.")
	b.reaches("tcp", "192.0.2.101:8080", "web 192.0.2.102:")
	one.sh("incus network set br0 ipv4.nat=false", "")
	b.reaches("tcp", "192.0.2.101:8080", "web 10.9.0.")

	one.sh("incus admin shutdown", "")
	one.stop()
	one.sh("nft list ruleset | grep proxy || true; ls $INCUS_DIR/proxies", "^$")
}
