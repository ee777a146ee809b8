package guard

import (
	"net/netip"
	"time"

	"incusd/internal/state/lease"
)

// A Host has the clock, interfaces and containers of the guard's host. No method may block for long.
type Host interface {
	Now() lease.Time
	// Check reports why the host cannot load a fence.
	Check() error
	// Fence returns the fence of a link. If it has none, Fence attaches one with this deadline. It fails with
	// syscall.ENODEV if the link is gone.
	Fence(link Link, deadline lease.Time) (Fence, error)
	Unfence(link Link) error
	// Suspend freezes a container until Resume. Both are idempotent, and succeed for a stopped container.
	Suspend(container string) error
	Resume(container string) error
	// SetLifetime makes a floating address expire, or never if lifetime is 0. It restores an address that has expired only
	// if restore is set.
	SetLifetime(a netip.Addr, lifetime time.Duration, restore bool) error
}

// A Fence is a handle of the fence on one link; *fence.Fence implements it.
type Fence interface {
	Deadline() (lease.Time, error)
	SetDeadline(lease.Time) error
	Close() error
}
