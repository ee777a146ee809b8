package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// A RollbackError is the error of an update whose rollback failed too. Start completes the rollback.
type RollbackError struct{ error }

func (e RollbackError) Unwrap() error { return e.error }

// Update changes the network from before to next. After an interrupted Update the host may be anywhere between the two.
// A rename recreates the interfaces, unless the bridge has plugged NICs. On failure Update rolls back, or returns a RollbackError.
func (m *Manager) Update(ctx context.Context, before, next Network) error {
	for _, container := range containersOf(m.nicsToRename(before, next)) {
		defer m.nics.Lock(container)() // before the network's lock, as in Plug
	}
	defer m.lockNames(before, next)()
	before, next = normalized(before), normalized(next)
	if err := m.checkEffects(ctx, before, next); err != nil {
		return err
	}
	missing, begun, err := m.change(ctx, before, next, true)
	if err != nil && !begun {
		return explain(err)
	}
	if err == nil {
		err = m.restartServices(ctx, before, next)
	}
	if err != nil {
		// The update may have failed because ctx expired, so the rollback gets its own timeout.
		back, cancel := context.WithTimeout(context.WithoutCancel(ctx), toolTimeout)
		defer cancel()
		_, _, failed := m.change(back, next, before, false)
		if failed == nil {
			failed = m.restartServices(back, before, before)
		}
		if failed != nil {
			return RollbackError{fmt.Errorf("%w (rollback also failed: %w)", explain(err), failed)}
		}
		return explain(err)
	}
	m.reportDegraded(next, missing)
	return nil
}

// lockNames locks the network under both of its names, in sorted order.
func (m *Manager) lockNames(before, next Network) (unlock func()) {
	first, second := min(before.Name, next.Name), max(before.Name, next.Name)
	unlockFirst := m.networks.Lock(first)
	if first == second {
		return unlockFirst
	}
	unlockSecond := m.networks.Lock(second)
	return func() { unlockSecond(); unlockFirst() }
}

// change updates the interfaces and firewall rules of a network. begun is false if the check rejected the change.
func (m *Manager) change(ctx context.Context, from, to Network, check bool) (missing []string, begun bool, err error) {
	m.links.Lock()
	defer m.links.Unlock()
	if check {
		if err := m.checkChange(from, to); err != nil {
			return nil, false, err
		}
	}
	if err := passVLANs(from, to); err != nil {
		return nil, true, err
	}
	d := to.driver()
	if nics := m.nicsToRename(from, to); len(nics) > 0 {
		if err := m.renameInPlace(ctx, from, to, nics); err != nil {
			return nil, true, err
		}
		from.Name = to.Name
	}
	if from.Name != to.Name {
		err = m.removeOldName(ctx, from, to)
	} else {
		err = d.pruneLinks(from, to)
	}
	if err != nil {
		return nil, true, err
	}
	if missing, err = d.setUpLinks(m, to); err != nil {
		return nil, true, err
	}
	return missing, true, d.setRules(ctx, m, to)
}

// restartServices starts the services of an updated network. If they fail although the update did not affect them, the
// update stands, and Start reports the problem. So it does if an existing tunnel is degraded, since that may depend on
// other members.
func (m *Manager) restartServices(ctx context.Context, before, next Network) error {
	if before.ID != next.ID { // the network has passed to another cluster
		m.servers.stop(before.ID)
	}
	before.Name = next.Name // no name is the cause of a failure
	err := next.driver().startServices(ctx, m, next)
	onlyTunnel := errors.As(err, new(DegradedError)) && isOverlay(before) && isOverlay(next)
	if err == nil || !onlyTunnel && !m.sameServer(before, next) {
		return err
	}
	m.healthChanged(next.ID)
	return nil
}

// sameServer reports whether two states of a network have the same DHCP and DNS configuration.
func (m *Manager) sameServer(one, other Network) bool {
	key, err := m.serverKey(one)
	same, otherErr := m.serverKey(other)
	return err == nil && otherErr == nil && key == same
}

// removeOldName removes a renamed network under its old name. It keeps the DHCP leases. The caller holds links.
func (m *Manager) removeOldName(ctx context.Context, from, to Network) error {
	if err := from.driver().stopServices(m, from); err != nil {
		return err
	}
	leases, err := os.ReadFile(filepath.Join(m.dir(from), leaseFile))
	if err == nil {
		err = m.writeFile(to, leaseFile, string(leases))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return from.driver().removeLinks(ctx, m, from)
}
