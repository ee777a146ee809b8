package hosts

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netns"
)

// The results of a probe.
const (
	passes  = "passes"
	refused = "is refused"
	dropped = "is dropped"
)

// A site is a network namespace that sends and receives probes.
type site struct {
	name string
	ns   netns.NsHandle
	// addresses has one of each IP version, or only one of IPv4.
	addresses []string
}

// do calls f in the namespace. The sockets that f opens stay there.
func (s *site) do(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		err := netns.Set(s.ns)
		if err == nil {
			err = f()
		}
		done <- err
	}()
	return <-done
}

// A prober sends probes, and records which datagrams arrive.
type prober struct {
	*lab
	arrived sync.Map // by the token at the end of the datagram
}

// listen accepts connections and datagrams on some ports of a site, until the test ends.
func (p *prober) listen(s *site, ports ...int) {
	p.t.Helper()
	for _, port := range ports {
		p.must(s.do(func() error {
			tcp, err := net.Listen("tcp", fmt.Sprint(":", port))
			if err != nil {
				return err
			}
			p.t.Cleanup(func() { tcp.Close() })
			go func() {
				for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
					conn.Close()
				}
			}()
			udp, err := net.ListenPacket("udp", fmt.Sprint(":", port))
			if err != nil {
				return err
			}
			p.t.Cleanup(func() { udp.Close() })
			go func() {
				buffer := make([]byte, 8000)
				for n, _, err := udp.ReadFrom(buffer); err == nil; n, _, err = udp.ReadFrom(buffer) {
					p.arrived.Store(strings.TrimSpace(string(buffer[:n])), true)
				}
			}()
			return nil
		}))
	}
}

// A probe is a new TCP connection, or a UDP datagram that needs three fragments.
type probe struct {
	from              *site
	protocol, address string
	port              int
	want              string
}

func (p probe) String() string {
	return fmt.Sprintf("%s from %s to %s", p.protocol, p.from.name, net.JoinHostPort(p.address, fmt.Sprint(p.port)))
}

// probeWait is how long a probe waits before it counts as dropped.
const probeWait = 500 * time.Millisecond

func (p *prober) send(q probe) string {
	var conn net.Conn
	err := q.from.do(func() (err error) {
		conn, err = net.DialTimeout(q.protocol, net.JoinHostPort(q.address, fmt.Sprint(q.port)), probeWait)
		return err
	})
	if err == nil {
		defer conn.Close()
	}
	if err == nil && q.protocol == "tcp" && q.want == passes { // the segments after the handshake must pass too
		_ = conn.SetDeadline(time.Now().Add(probeWait))
		_ = conn.(*net.TCPConn).CloseWrite()
		_, err = io.ReadAll(conn)
	}
	if err == nil && q.protocol == "udp" {
		token := rand.Text()
		_ = conn.SetDeadline(time.Now().Add(probeWait))
		if _, err = fmt.Fprintf(conn, "%4000s", token); err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		if _, ok := p.arrived.Load(token); ok {
			err = nil
		}
	}
	var timeout net.Error
	switch {
	case err == nil:
		return passes
	case errors.Is(err, syscall.ECONNREFUSED):
		return refused
	case errors.As(err, &timeout) && timeout.Timeout():
		return dropped
	case errors.Is(err, syscall.EPERM): // a host's own datagram
		return map[bool]string{true: refused, false: dropped}[q.want == refused]
	}
	return err.Error()
}

// require sends all probes concurrently, and repeats those with another result. One that passes wrongly fails at once.
func (p *prober) require(when string, probes []probe) {
	p.t.Helper()
	p.eventually("the probes "+when, func() error {
		results := make([]string, len(probes))
		var senders sync.WaitGroup
		for n, q := range probes {
			senders.Go(func() { results[n] = p.send(q) })
		}
		senders.Wait()
		var problems error
		var left []probe
		for n, q := range probes {
			switch results[n] {
			case q.want:
			case passes:
				p.t.Errorf("%s: %s passes", when, q)
			default:
				left = append(left, q)
				problems = errors.Join(problems, fmt.Errorf("%s %s; want: %s", q, results[n], q.want))
			}
		}
		probes = left
		return problems
	})
}

// between returns the probes of both protocols to some addresses, in the IP versions that the sender has.
func between(from *site, addresses []string, results map[int]string) (probes []probe) {
	for _, address := range addresses {
		if netip.MustParseAddr(address).Is6() && len(from.addresses) < 2 {
			continue
		}
		for port, want := range results {
			probes = append(probes, probe{from, "tcp", address, port, want}, probe{from, "udp", address, port, want})
		}
	}
	return probes
}
