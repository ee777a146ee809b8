package spec

import (
	"testing"

	"incusd/internal/host/runtime"
)

func TestRatesOfADiskAreInBytesOrOperations(t *testing.T) {
	for _, c := range []struct {
		device map[string]string
		want   runtime.Rates
	}{
		{map[string]string{"type": "disk", "limits.read": "10MB", "limits.write": "1MiB, 50iops"}, runtime.Rates{ReadBytes: 10_000_000, WriteBytes: 1 << 20, WriteOps: 50}},
		{map[string]string{"type": "disk", "limits.max": "20iops"}, runtime.Rates{ReadOps: 20, WriteOps: 20}},
		{map[string]string{"type": "disk", "limits.max": "5MB/s", "limits.read": "1MB"}, runtime.Rates{ReadBytes: 1_000_000, WriteBytes: 5_000_000}},
		{map[string]string{"type": "nic", "limits.max": "20Mbit"}, runtime.Rates{}},
	} {
		if got, err := ratesOf(c.device); err != nil || got != c.want {
			t.Errorf("%v: %+v, %v", c.device, got, err)
		}
	}
}
