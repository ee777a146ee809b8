package validate

import (
	"errors"
	"fmt"
	"testing"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

func withNICs(n int) *state.Instance {
	i := &state.Instance{Project: api.DefaultProject, Config: map[string]string{}, Devices: map[string]map[string]string{}}
	for k := range n {
		i.Devices[fmt.Sprint("nic", k)] = map[string]string{"type": "nic", "nictype": "p2p"}
	}
	return i
}

func TestCountsAreCheckedFirst(t *testing.T) {
	i := withNICs(state.MaxDevices)
	i.Devices["invalid"] = map[string]string{}
	if err := Config(state.New().View(), &state.Instance{}, i); !errors.Is(err, api.TooLarge) {
		t.Errorf("got %v, want %v", err, api.TooLarge)
	}
}

func TestNICsGetDistinctNamesAndAddressesInLinearWork(t *testing.T) {
	view := state.New().View()
	allocations := func(n int) float64 {
		return testing.AllocsPerRun(1, func() {
			i := withNICs(n)
			i.Devices["nic0"]["name"] = "eth1"
			if err := Config(view, &state.Instance{}, i); err != nil {
				t.Fatal(err)
			}
			chosen, err := spec.AssignNICs(view, i)
			values := map[string]bool{"eth1": true}
			for _, value := range chosen {
				values[value] = true
			}
			if err != nil || len(values) != 2*n || !values[fmt.Sprint("eth", n-1)] {
				t.Fatalf("%d NICs have %d distinct names and addresses: %v", n, len(values), err)
			}
		})
	}
	if small, large := allocations(100), allocations(1000); large > 20*small {
		t.Errorf("100 NICs take %.0f allocations, 1,000 take %.0f", small, large)
	}
}
