package findings

import (
	"fmt"

	"incusd/api"
)

// temporaryAddresses finds members whose address the kernel will remove.
func (d *diagnosis) temporaryAddresses() {
	for _, m := range d.reported() {
		if address := m.Report.TemporaryAddress; address != nil {
			d.add(api.SeverityWarning, AddressTemporary, []string{m.Name},
				fmt.Sprintf("%s will become unreachable at %s: %s", m.Name, m.Address, address.Cause),
				fmt.Sprintf("on %s, %s", m.Name, ReplaceAddress(address)))
		}
	}
}

// ReplaceAddress returns the next step for a member that has a temporary address.
func ReplaceAddress(address *api.TemporaryAddress) string {
	if address.Replacement == "" {
		return "configure a fixed address, and then run: incus admin cluster set-address ADDRESS"
	}
	return "change to an address that lasts: incus admin cluster set-address " + address.Replacement
}
