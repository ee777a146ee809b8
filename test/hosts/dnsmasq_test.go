package hosts

import (
	"os"
	"strings"
	"testing"
)

func TestDNSMasqLogsOnlyItsProblems(t *testing.T) {
	h := withContainers(t)
	h.sh(`incus network set br0 bridge.mode=overlay ipv6.address=fd42::1/64
		incus launch tiny a -n br0; for c in b c d; do incus create tiny $c -n br0; done; incus delete b c
		incus rename d e`, "")
	h.addressOf("a")
	h.sh("echo nonsense >$INCUS_DIR/networks/br0/overlay/options; incus delete e", "")
	h.await("cat "+h.state+".log", "dnsmasq reported a problem.*overlay/options")
	log, err := os.ReadFile(h.state + ".log")
	h.must(err)
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, "dnsmasq reported") && !strings.Contains(line, "overlay/options") && !strings.Contains(line, "resolv.conf") {
			t.Errorf("a routine message is in the daemon's log: %s", line)
		}
	}
}
