package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// defaultMTU is the MTU of a bridge whose network does not set one.
const defaultMTU = 1500

// HalfChanged is the error of an update that could not be undone completely. Start does the rest.
type HalfChanged struct{ error }

func (h HalfChanged) Unwrap() error { return h.error }

// Update changes the network from before to next. If an earlier Update was cut off, the machine may have something
// between the two. If the name changes, the interface is made anew. When Update fails, the network is what it was
// before, unless the error is HalfChanged.
func (m *Manager) Update(ctx context.Context, before, next Network) error {
	defer m.turn(before, next)()
	before, next = plain(before), plain(next)
	if err := m.checkServer(ctx, before, next); err != nil {
		return explain(err)
	}
	absent, begun, err := m.change(ctx, before, next, true)
	if err != nil && !begun {
		return explain(err)
	}
	if err == nil {
		err = m.serveChanged(before, next)
	}
	if err != nil {
		// The reason may be that the time is over; going back needs time of its own.
		back, cancel := context.WithTimeout(context.WithoutCancel(ctx), toolTime)
		defer cancel()
		_, _, failed := m.change(back, next, before, false)
		if failed == nil {
			failed = m.serveChanged(before, before)
		}
		if failed != nil {
			return HalfChanged{fmt.Errorf("%w (and the network could not be made what it was: %w)", explain(err), failed)}
		}
		return explain(err)
	}
	m.await(next, absent)
	return nil
}

// turn blocks until nobody else works on the network under either name, and returns what ends the turn.
func (m *Manager) turn(before, next Network) (end func()) {
	first, second := min(before.Name, next.Name), max(before.Name, next.Name)
	endFirst := m.networks.Lock(first)
	if first == second {
		return endFirst
	}
	endSecond := m.networks.Lock(second)
	return func() { endSecond(); endFirst() }
}

// change changes the interfaces and NAT of a network. begun is false if the check has refused the change, and nothing
// was changed.
func (m *Manager) change(ctx context.Context, from, to Network, check bool) (absent []string, begun bool, err error) {
	m.links.Lock()
	defer m.links.Unlock()
	if check {
		if err := m.checkNew(from, to); err != nil {
			return nil, false, err
		}
	}
	if absent, err = m.changeLinks(ctx, from, to); err != nil {
		return nil, true, err
	}
	return absent, true, m.setRules(ctx, to)
}

// serveChanged starts the DHCP and DNS server of a network that was changed. If the server did not work before either,
// that is no reason to refuse the change. Start then says what is wrong.
func (m *Manager) serveChanged(before, next Network) error {
	err := m.serve(next)
	if err == nil || !m.sameServer(before, next) {
		return err
	}
	m.ailing(next.ID)
	return nil
}

// sameServer reports whether two states of a network have the same DHCP and DNS.
func (m *Manager) sameServer(one, other Network) bool {
	key, err := m.serverKey(one)
	same, otherErr := m.serverKey(other)
	return err == nil && otherErr == nil && key == same
}

// changeLinks changes the interfaces of a network. The caller has locked links.
func (m *Manager) changeLinks(ctx context.Context, from, to Network) (absent []string, err error) {
	if from.Name != to.Name {
		if err := m.moveAway(ctx, from, to); err != nil {
			return nil, err
		}
		return m.start(to)
	}
	if to.Type != "bridge" {
		if old := vlanLink(from); old != vlanLink(to) {
			if err := removeVLAN(old, from); err != nil {
				return nil, err
			}
		}
		return m.start(to)
	}
	for _, p := range ports(from) {
		if !slices.Contains(ports(to), p) {
			if err := detach(p.name, from); err != nil {
				return nil, err
			}
		}
	}
	if from.Config["bridge.mtu"] != "" && to.Config["bridge.mtu"] == "" {
		if link, err := find(to.Name); err != nil {
			return nil, err
		} else if link != nil {
			if err := setMTU(link, strconv.Itoa(defaultMTU)); err != nil {
				return nil, err
			}
		}
	}
	return m.start(to)
}

// moveAway removes the network under its old name. The addresses that DHCP has given out stay valid.
func (m *Manager) moveAway(ctx context.Context, from, to Network) error {
	if err := m.endServer(from); err != nil {
		return err
	}
	leases, err := os.ReadFile(filepath.Join(m.folder(from), leaseFile))
	if err == nil {
		err = m.writeFile(to, leaseFile, string(leases))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return m.removeLinks(ctx, from)
}
