package state

import (
	"errors"
	"testing"

	"incusd/api"
)

func TestOnlyItsRestoreNamesTheHiddenNetworkOfALostInstance(t *testing.T) {
	w := withBridge(t, "ipv4.address=10.0.0.1/24", "security.isolated=true")
	w.restrictedProject("red")
	w.restrictedProject("blue", restrictedNetworks+"=br0")
	view, err := w.s.View().simulate(func(tx *transaction) error {
		tx.addLoss(&Loss{ID: "lost", Project: "red", Instance: &LostInstance{}})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	tenant, i := &Tenant{view: view, projects: []string{"red"}}, &Instance{Project: "red", Devices: map[string]map[string]string{"eth0": nicOf()}}
	if err := tenant.PermitNames(nil, i); !errors.Is(err, api.NotFound) {
		t.Errorf("a new instance: %v", err)
	}
	if err := tenant.WithAttached([]string{"br0"}).PermitNames(nil, i); err != nil {
		t.Errorf("the restore: %v", err)
	}
}
