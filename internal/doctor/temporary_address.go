package doctor

import (
	"context"
	"net"
	"time"

	"incusd/api"
	"incusd/internal/shared/hostaddr"
)

// Temporary reports whether the kernel will remove address from this host; nil if not. A name is reported only if that
// holds for all its addresses.
func (c AddressCheck) Temporary(ctx context.Context, address string) *api.TemporaryAddress {
	host, port, err := net.SplitHostPort(address)
	if err != nil || c.Interfaces == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	ips, _ := c.Lookup.Addresses(ctx, host) // Problem reports a name that does not resolve
	own := hostaddr.Read()
	var found *api.TemporaryAddress
	for _, ip := range ips {
		cause, replacement := own.Removal(ip)
		if cause == "" {
			return nil
		}
		found = &api.TemporaryAddress{Cause: cause}
		if replacement.IsValid() {
			found.Replacement = net.JoinHostPort(replacement.String(), port)
		}
	}
	return found
}
