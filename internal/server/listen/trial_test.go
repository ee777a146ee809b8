package listen

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"incusd/api"
	"incusd/internal/server/listen/listentest"
)

func TestTrialFindsWhatWouldKeepAServerFromBeingAMember(t *testing.T) {
	machine := listentest.NewMachine()
	names := map[string][]string{"debian": {"127.0.1.1"}, "localhost": {"127.0.0.1"}, "both": {"127.0.1.1", "10.9.9.9", "10.0.0.1"}, "far": {"10.9.9.9"}}
	lookup := func(_ context.Context, host string) (found []netip.Addr, err error) {
		for _, text := range names[host] {
			found = append(found, netip.MustParseAddr(text))
		}
		return found, nil
	}
	r := NewReconciler(nil, lookup, slog.New(slog.DiscardHandler))
	r.HTTPS = &Listeners{open: map[string]net.Listener{}, cfg: Config{Listen: func(network, address string) (net.Listener, error) {
		if strings.HasPrefix(address, "10.9.") {
			return nil, syscall.EADDRNOTAVAIL
		}
		return machine.Listen(network, address)
	}}}
	r.HTTPS.open["[::]:9000"], _ = machine.Listen("tcp", "[::]:9000")
	_, _ = machine.Listen("tcp", "10.0.0.1:80")

	for address, want := range map[string]string{
		"10.0.0.1": "", "127.0.0.5": "", "localhost": "", "both": "", "10.0.0.1:9000": "",
		"debian": api.AddressLoopbackName, "far": api.AddressNotLocal, "10.9.9.9:9000": api.AddressNotLocal,
		"typo": api.AddressUnusable, "10.0.0.1:80": api.AddressUnusable,
	} {
		if got, err := r.Try(t.Context(), address); err != nil || got.Problem != want {
			t.Errorf("%s: got %+v, %v; want %q", address, got, err, want)
		}
	}
	for _, address := range []string{"", ":8443", "0.0.0.0"} {
		if _, err := r.Try(t.Context(), address); !errors.Is(err, api.AddressInvalid) {
			t.Errorf("%q: %v", address, err)
		}
	}
	if open := machine.Addresses(); len(open) != 2 {
		t.Errorf("open addresses: %q", open)
	}
}
