package network

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLogRelayCopiesEachProblemOnceAndEmptiesTheFile(t *testing.T) {
	var logged strings.Builder
	relay := logRelay{path: filepath.Join(t.TempDir(), logFile), log: slog.New(slog.NewTextHandler(&logged, nil))}
	file, err := os.OpenFile(relay.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	must(t, err)
	defer file.Close()
	write := func(message string) { fmt.Fprintf(file, "Jan  2 03:04:05 dnsmasq-dhcp[7]: %s\n", message) }
	drain := func(wantLines int, wantEmpty bool) {
		t.Helper()
		logged.Reset()
		relay.drain()
		info, err := file.Stat()
		must(t, err)
		if strings.Count(logged.String(), "\n") != wantLines || (info.Size() == 0) != wantEmpty {
			t.Errorf("the file has %d bytes, and the log:\n%s", info.Size(), &logged)
		}
	}

	for range 2 {
		write("read /var/lib/incus/networks/net0/overlay/dhcp/0a")
		write("DHCPDISCOVER(net0) 10:66:6a:00:00:01 no address available")
	}
	drain(1, false)
	drain(0, true)

	for n := range 3 * maxLogLines {
		write(fmt.Sprint("bad address at line ", n))
	}
	drain(maxLogLines+1, false)

	write("read /" + strings.Repeat("x", maxLogSize))
	write("failed to read /etc/resolv.conf: Permission denied")
	drain(1, true)
}
