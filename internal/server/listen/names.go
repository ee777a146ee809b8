package listen

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"incusd/internal/resolve"
)

// Moved lists the configured addresses whose name now has another IP address than the listener. If a name cannot be
// resolved at the moment, Moved leaves it out.
func (l *Listeners) Moved(ctx context.Context, lookup resolve.Func) []string {
	var out []string
	for address, at := range l.Bound() {
		host, _, err := net.SplitHostPort(address)
		if _, literal := netip.ParseAddr(host); err != nil || literal == nil || host == "" {
			continue
		}
		found, err := lookup(ctx, host)
		if err == nil && len(found) > 0 && !slices.ContainsFunc(found, func(ip netip.Addr) bool { return ip.Unmap() == at.Addr() }) {
			out = append(out, address)
		}
	}
	return out
}

// Bound returns the IP address and port that each listener really has, by its configured address.
func (l *Listeners) Bound() map[string]netip.AddrPort {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make(map[string]netip.AddrPort, len(l.open))
	for address, ln := range l.open {
		if at, err := netip.ParseAddrPort(ln.Addr().String()); err == nil {
			out[address] = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
		}
	}
	return out
}

// Drop closes listeners, so that the next follow opens them again. Existing connections continue.
func (l *Listeners) Drop(addresses []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, address := range addresses {
		if ln := l.open[address]; ln != nil {
			ln.Close()
			delete(l.open, address)
		}
	}
}

// share returns a second listener on the socket that has made an attempt to listen fail, if that is one of l's. A host name and
// its IP address can then both be configured, and replace each other. The caller holds l.mu.
func (l *Listeners) share(failure error) (shared net.Listener) {
	attempt, ok := errors.AsType[*net.OpError](failure)
	if !ok || attempt.Addr == nil || !errors.Is(failure, syscall.EADDRINUSE) {
		return nil
	}
	for _, ln := range l.open {
		socket, ok := ln.(*net.TCPListener)
		if !ok || ln.Addr().String() != attempt.Addr.String() {
			continue
		}
		raw, err := socket.SyscallConn()
		if err != nil {
			return nil
		}
		// TCPListener.File would make the socket blocking for a moment. After any error, the caller reports failure.
		_ = raw.Control(func(fd uintptr) {
			if copied, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
				file := os.NewFile(uintptr(copied), ln.Addr().String())
				defer file.Close()
				shared, _ = net.FileListener(file)
			}
		})
		return shared
	}
	return nil
}
