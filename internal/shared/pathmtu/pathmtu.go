// Package pathmtu recognizes a network path that silently drops large packets, as a tunnel or a switch without jumbo frames
// does. TCP connects on such a path, and the TLS handshake then stalls, exactly as with a server that hangs.
//
// The package tells the two apart by further handshakes, in small and in full-sized TCP segments. It needs no privileges and
// nothing from the server. These handshakes are made only on Linux, and only if the first one uses a TCP socket directly.
package pathmtu

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// stallTime is how long a handshake on a fast link may take before the others begin.
	stallTime = 200 * time.Millisecond
	// minLead is how much longer than the small handshakes the large ones must have waited. A server that is merely busy
	// answers all at about the same time.
	minLead = 100 * time.Millisecond
	// samples is the number of handshakes of each size. Random packet loss often stalls one handshake and spares another.
	samples = 3
	// fastLink is the longest round trip that leaves the time for two handshakes in sequence.
	fastLink = 10 * time.Millisecond
	// smallSegment is the size in bytes of a TCP segment that passes any path.
	smallSegment = 536
	// ethernetMTU is the largest MTU that an ordinary ClientHello fills, with its post-quantum key share.
	ethernetMTU = 1500
	// maxJumboMTU is the largest MTU that is tested. Only loopback and InfiniBand interfaces have more.
	maxJumboMTU = 9216
)

// A StallError means that TCP connected, and that the TLS handshake did not finish.
type StallError struct {
	// Host is the server's IP address.
	Host string
	// MTU is the size in bytes of the largest IP packet that the connection may send; 0 if it is unknown.
	MTU int
	// DropsLarge is true if several handshakes in small packets have succeeded meanwhile, and none in large ones, so the
	// server is not the cause.
	DropsLarge bool
	Err        error
}

func (e *StallError) Error() string {
	const stalled = "TCP connected, but the TLS handshake did not finish"
	if e.DropsLarge {
		return fmt.Sprintf("%s: the path drops packets of the full MTU of %d bytes, and passes small ones", stalled, e.MTU)
	}
	return fmt.Sprintf("%s (%v)", stalled, e.Err)
}

func (e *StallError) Unwrap() error { return e.Err }

// Hint returns the next step for an administrator of the connecting host.
func (e *StallError) Hint() string {
	if e.DropsLarge {
		return Remedy(e.Host, e.MTU)
	}
	return fmt.Sprintf("check the load and the daemon of %s, and the MTU of the path to it: %s", e.Host, ping(e.Host, e.MTU))
}

// Remedy says how to confirm and fix that the path to host drops packets of mtu bytes.
func Remedy(host string, mtu int) string {
	return fmt.Sprintf("confirm it with: %s; lower -s until replies arrive, and add %d to get the MTU of the path; "+
		"then set that MTU on the interfaces of both hosts, or raise it on the switches and tunnels between them",
		ping(host, mtu), pingHeaders(host))
}

// ping returns a command that sends packets of mtu bytes to host. The replies are as large, so it tests both directions.
func ping(host string, mtu int) string {
	if mtu == 0 {
		mtu = ethernetMTU
	}
	return fmt.Sprintf("ping -c 3 -M do -s %d %s", mtu-pingHeaders(host), host)
}

// pingHeaders returns the size in bytes of the IP and ICMP headers of a packet to host.
func pingHeaders(host string) int { return ipHeader(host) + 8 }

func ipHeader(host string) int {
	if strings.Contains(host, ":") {
		return 40
	}
	return 20
}

// A Func makes the client's TLS handshake on conn, and returns when ctx ends. It must append padding to its NextProtos, after
// at least one protocol that the server supports.
type Func[T any] func(ctx context.Context, conn net.Conn, padding []string) (T, error)

// Handshake calls handshake on conn, and returns its result. If the handshake stalls, the error is a *StallError. To find the
// cause, Handshake concurrently calls handshake on up to five more connections to the same address, and closes those
// afterwards. Their handshakes end about six round trips after the first began.
func Handshake[T any](ctx context.Context, conn net.Conn, handshake Func[T]) (T, error) {
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	mtu, roundTrip := measure(conn, host)
	stallTimeout := max(stallTime, roundTrip*5/2) // TLS and one message take two round trips
	began := time.Now()

	var smallPassed time.Time
	var comparison sync.WaitGroup
	compareCtx, cancel := context.WithCancel(ctx)
	if mtu > 0 {
		comparison.Go(func() {
			select {
			case <-time.After(stallTimeout):
				smallPassed = compareSizes(compareCtx, conn.RemoteAddr().String(), mtu, roundTrip, handshake)
			case <-compareCtx.Done():
			}
		})
	}
	result, err := handshake(ctx, conn, padding(mtu))
	cancel()
	comparison.Wait()

	if !isSilence(err) || time.Since(began) < stallTimeout {
		return result, err
	}
	dropsLarge := !smallPassed.IsZero() && time.Since(smallPassed) >= minLead
	return result, &StallError{Host: host, MTU: mtu, DropsLarge: dropsLarge, Err: err}
}

// Chain is Handshake for a client that only wants the certificates of an HTTPS server. It does not verify them.
func Chain(ctx context.Context, conn net.Conn, serverName string) ([]*x509.Certificate, error) {
	return Handshake(ctx, conn, func(ctx context.Context, conn net.Conn, padding []string) ([]*x509.Certificate, error) {
		config := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, ServerName: serverName}
		if len(padding) > 0 {
			config.NextProtos = append([]string{"http/1.1"}, padding...)
		}
		session := tls.Client(conn, config)
		if err := session.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		return session.ConnectionState().PeerCertificates, nil
	})
}

// isSilence reports whether one side of a handshake has given up waiting for the other.
func isSilence(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout() || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

// compareSizes repeats a stalled handshake in small and in large segments. If all small ones pass, and all large ones stall
// until ctx ends, it returns when the last small one has passed. Otherwise it returns the zero time.
func compareSizes[T any](ctx context.Context, address string, mtu int, roundTrip time.Duration, handshake Func[T]) time.Time {
	var passed [samples]time.Time
	var stalled [samples - 1]bool // the caller has the first sample
	small := func(i int) {
		if _, err := repeat(ctx, net.Dialer{Control: limitSegments}, address, nil, handshake); err == nil {
			passed[i] = time.Now()
		}
	}
	large := func(i int) {
		connected, err := repeat(ctx, net.Dialer{}, address, padding(mtu), handshake)
		stalled[i] = connected && err != nil && (ctx.Err() != nil || isSilence(err))
	}

	var all sync.WaitGroup
	if roundTrip > fastLink {
		all.Go(func() { small(0) })
	} else {
		small(0)
		if passed[0].IsZero() { // an overloaded server is spared the other handshakes
			return time.Time{}
		}
	}
	for i := range stalled {
		all.Go(func() { small(i + 1) })
		all.Go(func() { large(i) })
	}
	all.Wait()
	if slices.ContainsFunc(passed[:], time.Time.IsZero) || slices.Contains(stalled[:], false) {
		return time.Time{}
	}
	return slices.MaxFunc(passed[:], time.Time.Compare)
}

// repeat calls handshake on a new connection, and closes the connection.
func repeat[T any](ctx context.Context, dialer net.Dialer, address string, padding []string, handshake Func[T]) (connected bool, err error) {
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, err = handshake(ctx, conn, padding)
	return true, err
}

// padding returns protocol names that make a ClientHello fill a jumbo frame. Without them, a handshake would pass a path that
// carries 8950 of 9000 bytes, and the first large message would stall.
func padding(mtu int) []string {
	if mtu <= ethernetMTU || mtu > maxJumboMTU {
		return nil
	}
	const nameLength = 250
	names := make([]string, (mtu-ethernetMTU)/nameLength+2)
	for i := range names {
		names[i] = strings.Repeat("-", nameLength)
	}
	return names
}
