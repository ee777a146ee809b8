package listen

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/listen/listentest"
)

// newMachine returns listeners on a machine where another program uses the address taken.
func newMachine(t *testing.T, taken string) (*listentest.Machine, *Listeners) {
	m := listentest.NewMachine()
	if _, err := m.Listen("tcp", taken); err != nil {
		t.Fatal(err)
	}
	l := New(Config{
		Listen: m.Listen, Proxies: func() string { return "" }, Members: &raftstore.Endpoint{}, Handler: http.NotFoundHandler(), Log: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(func() { l.Close(context.Background()) })
	return m, l
}

func TestFailedChangeOfListenersKeepsTheOldOnes(t *testing.T) {
	const taken = "10.0.0.1:9999"
	for name, want := range map[string][]string{
		"the second address is in use": {"0.0.0.0:8443", taken},
		"the wildcard is in use":       {"0.0.0.0:9999"},
	} {
		t.Run(name, func(t *testing.T) {
			m, l := newMachine(t, taken)
			if err := l.set("10.0.0.1:8443", "10.0.0.2:8443"); err != nil {
				t.Fatal(err)
			}
			before := m.Addresses()
			if err := l.set(want...); !errors.Is(err, api.AddressInUse) {
				t.Fatalf("got %v", err)
			}
			if after := m.Addresses(); !slices.Equal(after, before) {
				t.Errorf("listening on %v, before on %v", after, before)
			}
			if err := l.set("0.0.0.0:8443"); err != nil {
				t.Errorf("a wildcard in place of two addresses: %v", err)
			}
			if after := m.Addresses(); !slices.Equal(after, []string{"0.0.0.0:8443", taken}) {
				t.Errorf("listening on %v", after)
			}
		})
	}
}

func TestUnknownHostNameIsNotReportedAsAddressInUse(t *testing.T) {
	m, l := newMachine(t, "10.0.0.1:9999")
	l.cfg.Listen = func(string, string) (net.Listener, error) {
		return nil, &net.OpError{Op: "listen", Err: &net.DNSError{Name: "nowhere.invalid", Err: "no such host"}}
	}
	if err := l.set("nowhere.invalid:8443"); !errors.Is(err, api.AddressInvalid) || err.Error() != `Couldn't resolve "nowhere.invalid": no such host` {
		t.Errorf("got %v; listening on %v", err, m.Addresses())
	}
}

func TestHostNameAndItsAddressReplaceEachOther(t *testing.T) {
	_, l := newMachine(t, "10.0.0.1:9999")
	l.cfg.Listen = net.Listen
	if err := l.set("127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	bound := l.Bound()["127.0.0.1:0"]
	for _, address := range []string{fmt.Sprint("localhost:", bound.Port()), bound.String()} {
		if err := l.set(address); err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		conn, err := net.Dial("tcp", bound.String())
		if err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		conn.Close()
	}
}

func TestNothingIsOpenedAfterClose(t *testing.T) {
	m, l := newMachine(t, "10.0.0.1:9999")
	l.Close(t.Context())
	if err := l.set("10.0.0.1:8443"); !errors.Is(err, api.ShuttingDown) {
		t.Errorf("set: %v", err)
	}
	if _, err := l.Hold("10.0.0.1:8443"); !errors.Is(err, api.ShuttingDown) {
		t.Errorf("hold: %v", err)
	}
	if got := m.Addresses(); len(got) != 1 {
		t.Errorf("listening on %v", got)
	}
}

// Users in the group may open the socket, and no others.
func TestOnlyOneGroupMayOpenTheSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "unix.socket")
	own, err := user.LookupGroupId(strconv.Itoa(os.Getgid()))
	if err != nil {
		t.Skip(err)
	}
	ln, err := Unix(path, own.Name)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if gid := info.Sys().(*syscall.Stat_t).Gid; info.Mode().Perm() != 0o660 || int(gid) != os.Getgid() {
		t.Errorf("mode %v, group %d", info.Mode(), gid)
	}
	other := filepath.Join(t.TempDir(), "unix.socket")
	if _, err := Unix(other, "no such group"); err == nil {
		t.Error("a group that is not there was taken")
	}
	if _, err := net.Dial("unix", other); err == nil {
		t.Error("the socket is open all the same")
	}
}

// set is follow for addresses that are all required.
func (l *Listeners) set(addresses ...string) error {
	return l.follow(func() []string { return addresses }, func(string) bool { return true })
}
