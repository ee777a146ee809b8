package runtime

import (
	"testing"

	"golang.org/x/sys/unix"
)

func FuzzHaltSignal(f *testing.F) {
	known := map[string]unix.Signal{
		"lxc.signal.halt=SIGKILL": 9, "lxc.signal.halt = 1\r\n lxc.signal.halt = \"sigterm\"\r\n": 15, "lxc.signal.halt = SIGRTMIN+3": 37,
		"lxc.signal.halt = SIGRTMAX-1": 63, "lxc.signal.halt = 18": 18, "lxc.signal.halt = 65": 0, "# lxc.signal.halt = 9": 0, "": 0,
	}
	for raw := range known {
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw string) {
		got := parseSignal(rawValue(raw, "signal.halt"))
		if want, ok := known[raw]; ok && got != want || got < 0 || got > sigRTMax {
			t.Errorf("%q: %d", raw, got)
		}
	})
}
