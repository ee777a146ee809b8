// Package aclstest provides a fake of the host that enforces network ACLs.
package aclstest

import (
	"context"
	"sync"

	"incusd/internal/host/network"
)

// A Host records the desired state. The zero value is ready.
type Host struct {
	mu      sync.Mutex
	desired network.ACLs
	err     error
}

// SetACLs records the desired state, unless Fail was called.
func (h *Host) SetACLs(_ context.Context, desired network.ACLs) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil {
		h.desired = desired
	}
	return h.err
}

// Desired returns the argument of the last successful SetACLs.
func (h *Host) Desired() network.ACLs {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.desired
}

// Fail sets the result of SetACLs and CheckACLs.
func (h *Host) Fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err = err
}

// CheckACLs returns what Fail has set.
func (h *Host) CheckACLs(context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// FilteredBridges returns the networks that the desired state marks as filtered.
func (h *Host) FilteredBridges() (names []string) {
	for name, n := range h.Desired().Networks {
		if n.Filtered {
			names = append(names, name)
		}
	}
	return names
}

// ACLLog returns no packets.
func (*Host) ACLLog(string) []network.LoggedPacket { return nil }
