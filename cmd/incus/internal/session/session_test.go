package session

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

const passphrase = "maple orbit violin cactus"

// open opens a session on this host.
func open(t *testing.T) *Host {
	t.Helper()
	h, err := Open("127.0.0.1", passphrase, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close("the test is over") })
	return h
}

// connectGuest connects a guest to the session by address and sends its Hello.
func connectGuest(t *testing.T, h *Host, name string) *Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := Search{Passphrase: passphrase, Address: h.Address()}.Find(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	if err := c.Send(Message{Hello: &Hello{Name: name, Address: name + ":8443"}}); err != nil {
		t.Fatal(err)
	}
	return c
}

// waitForGuests waits until the guests satisfy ok.
func waitForGuests(t *testing.T, h *Host, what string, ok func([]Guest) bool) []Guest {
	t.Helper()
	late := time.After(time.Minute)
	for {
		guests := h.Guests()
		if ok(guests) {
			return guests
		}
		select {
		case <-h.Changed():
		case <-late:
			t.Fatalf("%s: the guests are %+v", what, guests)
		}
	}
}

func hasGuests(names ...string) func([]Guest) bool {
	return func(guests []Guest) bool {
		var got []string
		for _, g := range guests {
			got = append(got, g.Name)
		}
		slices.Sort(got)
		return slices.Equal(got, names)
	}
}

func TestGuestIsAdmittedAndReportsItsResult(t *testing.T) {
	h := open(t)
	c := connectGuest(t, h, "server2")
	guest := waitForGuests(t, h, "one guest", hasGuests("server2"))[0]
	if err := h.Admit(guest, Admission{Token: "token"}); err != nil {
		t.Fatal(err)
	}
	if m, err := c.Receive(t.Context()); err != nil || m.Admission == nil || m.Admission.Token != "token" {
		t.Fatalf("got %+v, %v", m, err)
	}
	for _, m := range []Message{{Progress: "Joining"}, {Result: &Result{Error: "no disk"}}} {
		if err := c.Send(m); err != nil {
			t.Fatal(err)
		}
	}
	waitForGuests(t, h, "a result", func(g []Guest) bool {
		return slices.Equal(g[0].Progress, []string{"Joining"}) && g[0].Result != nil && g[0].Result.Error == "no disk"
	})
	c.Close()
	waitForGuests(t, h, "it stays on the list", func(g []Guest) bool { return len(g) == 1 && g[0].Gone })
}

func TestDisconnectedGuestIsRemoved(t *testing.T) {
	h := open(t)
	c := connectGuest(t, h, "server2")
	connectGuest(t, h, "server3")
	waitForGuests(t, h, "two guests", hasGuests("server2", "server3"))
	c.Close()
	waitForGuests(t, h, "one guest", hasGuests("server3"))
	connectGuest(t, h, "server3") // its first connection has not timed out yet
	waitForGuests(t, h, "the same one", hasGuests("server3"))
}

func TestGuestsDetectThatTheHostIsGone(t *testing.T) {
	h := open(t)
	told, cut := connectGuest(t, h, "server2"), connectGuest(t, h, "server3")
	guests := waitForGuests(t, h, "two guests", hasGuests("server2", "server3"))
	at := slices.IndexFunc(guests, func(g Guest) bool { return g.Name == "server3" })
	guests[at].link.conn.NetConn().Close() // as when the host's process is killed
	if _, err := cut.Receive(t.Context()); err == nil {
		t.Error("a guest did not notice that the host is gone")
	}
	h.Close("the host has had enough")
	if m, err := told.Receive(t.Context()); err != nil || m.End != "the host has had enough" {
		t.Errorf("a guest was told %+v, %v", m, err)
	}
}

func TestDuplicateGuestNamesAreRejected(t *testing.T) {
	h := open(t)
	connectGuest(t, h, "server2")
	waitForGuests(t, h, "one guest", hasGuests("server2"))
	c, err := Search{Passphrase: passphrase, Address: h.Address()}.Find(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Send(Message{Hello: &Hello{Name: "Server2", Address: "elsewhere:8443"}}); err != nil {
		t.Fatal(err)
	}
	if m, err := c.Receive(t.Context()); err != nil || !strings.Contains(m.End, "--name") {
		t.Errorf("the second one was told %+v, %v", m, err)
	}
}

func TestWrongPassphraseIsRejected(t *testing.T) {
	wrong := make(chan string, 10)
	h, err := Open("127.0.0.1", passphrase, func(from string) { wrong <- from })
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close("")
	if _, err := (Search{Passphrase: "maple orbit violin cactu", Address: h.Address()}).Find(t.Context()); !errors.Is(err, ErrPassphrase) {
		t.Errorf("got %v", err)
	}
	if from := <-wrong; from != "127.0.0.1" {
		t.Errorf("the host was told of %q", from)
	}
	select {
	case <-wrong:
		t.Error("it was tried more than once")
	default:
	}
	if len(h.Guests()) > 0 {
		t.Errorf("the guests are %+v", h.Guests())
	}
}

// A man in the middle has a TLS connection to each side and relays everything.
func TestManInTheMiddleIsRejected(t *testing.T) {
	h := open(t)
	certificate, err := newCertificate()
	if err != nil {
		t.Fatal(err)
	}
	between, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{certificate}})
	if err != nil {
		t.Fatal(err)
	}
	defer between.Close()
	go func() {
		for {
			conn, err := between.Accept()
			if err != nil {
				return
			}
			onwards, err := tls.Dial("tcp", h.Address(), &tls.Config{InsecureSkipVerify: true})
			if err != nil {
				conn.Close()
				return
			}
			go func() { io.Copy(onwards, conn); onwards.Close() }()
			go func() { io.Copy(conn, onwards); conn.Close() }()
		}
	}()
	if _, err := (Search{Passphrase: passphrase, Address: between.Addr().String()}).Find(t.Context()); !errors.Is(err, ErrPassphrase) {
		t.Errorf("got %v", err)
	}
}

func TestNothingListensAfterClose(t *testing.T) {
	h := open(t)
	h.Close("")
	if conn, err := net.Dial("tcp", h.Address()); err == nil {
		conn.Close()
		t.Error("the session still answers")
	}
}

func TestPassphraseIsNormalized(t *testing.T) {
	chosen, err := NewPassphrase()
	if err != nil {
		t.Fatal(err)
	}
	if n := len(strings.Fields(chosen)); n != passphraseWords || len(UnknownWords(chosen)) > 0 || Normalize(chosen) != chosen {
		t.Errorf("%q has %d words; misspelt %q", chosen, n, UnknownWords(chosen))
	}
	for _, text := range []string{"Maple  Orbit violin cactus", " “maple orbit violin cactus”\n", `"maple orbit violin cactus"`, "maple\u00a0orbit violin\tcactus"} {
		if got := Normalize(text); got != passphrase {
			t.Errorf("%q became %q", text, got)
		}
	}
	if got := UnknownWords("Mapel " + chosen); !slices.Equal(got, []string{"mapel"}) {
		t.Errorf("misspelt are %q", got)
	}
}
