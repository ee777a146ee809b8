package listen

import (
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
)

// arrive counts a new connection from a source. It returns the connection, and the one that must be closed for it.
func arrive(l *connLimiter, from string) (came, gone *limitedConn) {
	came = &limitedConn{Conn: noConn{}, limiter: l, source: from}
	return came, l.admit(came)
}

type noConn struct{ net.Conn }

func (noConn) Close() error { return nil }

func smallLimiter(anonymous, perKey int) *connLimiter {
	l := newConnLimiter(nil)
	l.anonymous, l.known, l.perKey = anonymous, anonymous, perKey
	return l
}

func TestLimiterEvictsOldestAnonymousConnectionOfBusiestSource(t *testing.T) {
	l := smallLimiter(10, 2)
	first, _ := arrive(l, "a")
	second, _ := arrive(l, "a")
	if _, gone := arrive(l, "b"); gone != nil {
		t.Errorf("%s had to go for somebody from elsewhere", gone.source)
	}
	if _, gone := arrive(l, "a"); gone != first {
		t.Errorf("%v had to go", gone)
	}
	second.Recognized("laptop")
	if _, gone := arrive(l, "a"); gone != nil {
		t.Errorf("%v had to go, and one of the two was recognized", gone)
	}
}

func TestTooManyConnectionsFromOneSourceCloseItsOwnOnes(t *testing.T) {
	l := smallLimiter(4, 4)
	quiet, _ := arrive(l, "quiet")
	var loud []*limitedConn
	for range 20 {
		came, gone := arrive(l, "loud")
		loud = append(loud, came)
		if gone == quiet {
			t.Fatal("the only one from elsewhere had to go")
		}
	}
	late, gone := arrive(l, "late")
	if gone == nil || gone.source != "loud" || l.numAnonymous != 4 {
		t.Errorf("%v had to go for one from elsewhere; %d are there", gone, l.numAnonymous)
	}
	for _, g := range slices.Concat(loud, []*limitedConn{quiet, late}) {
		g.Close()
		g.Close() // leaves its place only once
	}
	if l.numAnonymous != 0 || l.numKnown != 0 || len(l.sources)+len(l.clients) != 0 {
		t.Errorf("%d and %d are counted, by source %v", l.numAnonymous, l.numKnown, l.sources)
	}
}

func TestAnonymousConnectionsNeverEvictKnownClients(t *testing.T) {
	l := smallLimiter(3, 3)
	var known []*limitedConn
	for i := range 3 {
		g, _ := arrive(l, fmt.Sprint(i))
		g.Recognized(fmt.Sprint(i))
		g.Recognized(fmt.Sprint(i))
		known = append(known, g)
	}
	extra, _ := arrive(l, "x")
	extra.Recognized("x") // there is no room for more identified clients
	for range 50 {
		if _, gone := arrive(l, "y"); gone != nil && slices.Contains(known, gone) {
			t.Fatal("a known one had to go")
		}
	}
	if l.numKnown != 3 || l.numAnonymous != 3 {
		t.Errorf("%d known and %d strangers", l.numKnown, l.numAnonymous)
	}
	known[0].Close()
	if l.numKnown != 2 {
		t.Errorf("%d known ones after one has left", l.numKnown)
	}
}

// Two clients share an address, as in an office. The forgotten connections of one cost the other nothing, and neither
// do those of a third client elsewhere.
func TestOneClientsConnectionsDoNotCloseThoseOfAnother(t *testing.T) {
	l := smallLimiter(8, 4)
	var quiet *limitedConn
	came := map[string][]*limitedConn{}
	gone := map[*limitedConn]bool{}
	connect := func(from, identity string) *limitedConn {
		g, oldest := arrive(l, from)
		if oldest != nil {
			gone[oldest] = true
		}
		if oldest := l.promote(g, identity); oldest != nil {
			gone[oldest] = true
		}
		came[identity] = append(came[identity], g)
		return g
	}
	for i := range 60 {
		switch {
		case i == 20:
			quiet = connect("office", "quiet")
		case i%2 == 0:
			connect("office", "loud")
		default:
			connect("elsewhere", "louder")
		}
		if quiet != nil && (gone[quiet] || quiet.identity != "quiet") {
			t.Fatalf("after %d connections of others the quiet one has to go", i-20)
		}
		if l.numKnown > 8 || l.numAnonymous > 8 {
			t.Fatalf("%d known and %d strangers", l.numKnown, l.numAnonymous)
		}
	}
	for _, all := range came {
		for _, g := range all {
			g.Close()
		}
	}
	if l.numAnonymous != 0 || l.numKnown != 0 || len(l.sources)+len(l.clients) != 0 {
		t.Errorf("%d and %d are counted, by source %v and client %v", l.numAnonymous, l.numKnown, l.sources, l.clients)
	}
}

func TestListenerClosesOldestConnection(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	limiter := newConnLimiter(ln)
	limiter.perKey = 1
	accepted := make(chan net.Conn)
	go func() {
		defer close(accepted)
		for {
			conn, err := limiter.Accept()
			if err != nil {
				return
			}
			accepted <- conn
		}
	}()
	dial := func() net.Conn {
		t.Helper()
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	first := dial()
	<-accepted
	dial()
	second := <-accepted
	if _, err := first.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the first: %v", err)
	}
	if _, err := second.Write([]byte("x")); err != nil {
		t.Errorf("the second: %v", err)
	}
}

// A client behind a proxy is counted with the proxy's connections, and identified like any other client.
func TestClientBehindAProxyIsRecognized(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	limiter := newConnLimiter(ln)
	behind := behindProxies(limiter, func() string { return "127.0.0.1" })
	defer behind.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	conn, err := behind.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, ok := conn.(proxiedConn); !ok {
		t.Fatalf("the proxy's connection is a %T", conn)
	}
	conn.(interface{ Recognized(identity string) }).Recognized("laptop")
	if limiter.numKnown != 1 || limiter.numAnonymous != 0 {
		t.Errorf("%d known, %d strangers", limiter.numKnown, limiter.numAnonymous)
	}
}
