package instances

import (
	"fmt"
	"maps"
	"slices"

	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// CheckTakeover is CheckRunnable for another member's instance. It also rejects a proxy device that listens on the owner's
// address, which no other host will get.
func (c *Containers) CheckTakeover(view *state.View, id string) error {
	i, ok := view.Instance(id)
	if !ok {
		return errNotFound()
	}
	address, devices := ownerAddress(view, i), spec.Proxies(view, i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if d := devices[name]; !d.InInstance && d.Listen.IP == address && address.IsGlobalUnicast() {
			return fmt.Errorf("device %q listens on %s, the address of the owner; let it listen on all addresses", name, address)
		}
	}
	running := i.Clone()
	running.Running = true
	return c.CheckRunnable(view, running)
}
