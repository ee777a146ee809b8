package cli

import (
	"testing"
)

func TestSizesUseBinaryUnits(t *testing.T) {
	for n, want := range map[uint64]string{
		0: "0B", 1023: "1023B", 1024: "1.00KiB", 1536 << 20: "1.50GiB", 1 << 40: "1.00TiB", 1 << 63: "8.00EiB", 1<<64 - 1: "16.00EiB",
	} {
		if got := FormatSize(n); got != want {
			t.Errorf("%d: got %s, want %s", n, got, want)
		}
	}
}
