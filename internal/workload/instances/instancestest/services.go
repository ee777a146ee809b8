package instancestest

import (
	"context"
	"io/fs"

	"incusd/internal/host/proxy"
	"incusd/internal/state"
)

// NoDepartures fakes the marks of a member that has never moved anything.
type NoDepartures struct{}

// MayHaveLeft returns false.
func (NoDepartures) MayHaveLeft(string) bool { return false }

// NoLeases fakes the failover service of a member without protected instances.
type NoLeases struct{}

// Admit admits every container.
func (NoLeases) Admit(context.Context, *state.Instance, bool) error { return nil }

// Plugged does nothing.
func (NoLeases) Plugged(context.Context, string) error { return nil }

// Leased returns false.
func (NoLeases) Leased(string) bool { return false }

// Expired returns false.
func (NoLeases) Expired(string) bool { return false }

// Proxies fakes proxy.Manager for containers without processes: it accepts all devices, and has no logs.
type Proxies struct{}

// Run returns at once.
func (Proxies) Run(context.Context) {}

// Check finds every port free.
func (Proxies) Check(string, map[string]proxy.Device, func(string) bool) error { return nil }

// Apply does nothing.
func (Proxies) Apply(context.Context, string, map[string]proxy.Device, func(string) bool, map[string]error) error {
	return nil
}

// Remove does nothing.
func (Proxies) Remove(context.Context, string) error { return nil }

// Logs lists nothing.
func (Proxies) Logs(string) ([]string, error) { return nil, nil }

// ReadLog fails with fs.ErrNotExist.
func (Proxies) ReadLog(string, string) ([]byte, error) { return nil, fs.ErrNotExist }

// DeleteLog fails with fs.ErrNotExist.
func (Proxies) DeleteLog(string, string) error { return fs.ErrNotExist }
