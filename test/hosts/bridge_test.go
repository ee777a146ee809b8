package hosts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// try runs a shell script on the host, and returns both output streams.
func (h *host) try(script string) (string, error) {
	stdout, stderr, err := h.exec("", "sh", "-ec", script)
	return strings.TrimSpace(stdout + stderr), err
}

// sh runs a script that must succeed, and whose output must match.
func (h *host) sh(script, pattern string) string {
	h.t.Helper()
	output, err := h.try(script)
	if err != nil || !regexp.MustCompile(pattern).MatchString(output) {
		h.t.Fatalf("%s: %v\n%s\nwant %s", script, err, output, pattern)
	}
	return output
}

// await repeats a script until its output matches, and returns that output.
func (h *host) await(script, pattern string) (output string) {
	h.t.Helper()
	h.eventually(script+" prints "+pattern, func() error {
		if output, _ = h.try(script); !regexp.MustCompile(pattern).MatchString(output) {
			return fmt.Errorf("it prints %q", output)
		}
		return nil
	})
	return output
}

func TestManagedParentBehavesLikeItsNetwork(t *testing.T) {
	h := withContainers(t)
	h.sh("incus create tiny a; incus config device add a eth0 nic nictype=bridged parent=br0 ipv4.address=10.9.0.50 mtu=1300; incus start a", "")
	if got := h.addressOf("a"); got != "10.9.0.50" || !strings.Contains(h.resolve("a.incus"), got) {
		t.Errorf("a has %s, and a.incus is %q", got, h.resolve("a.incus"))
	}
	h.sh("incus exec a -- cat /sys/class/net/eth0/mtu; ip link show br0", "^1300\n.* mtu 1500 ")
	h.sh("! incus config device set a eth0 mtu=1200", "1280")
	h.sh("! incus config device set a eth0 ipv4.address=10.99.0.5", "not within network")
	h.sh("! incus profile device add default e3 nic network=br0 ipv4.address=10.99.0.5", "not within network")
	h.sh("incus config device set a eth0 ipv4.address= security.ipv4_filtering=true; incus restart -f a", "")
	h.addressOf("a")
	h.sh("incus exec a -- ping -c1 -w5 10.9.0.1", "")

	rules := h.sh("incus network set br0 ipv4.nat=true; nft list ruleset | sort", "(?s)masquerade.*hook ingress")
	h.sh("nft flush ruleset", "")
	h.await("nft list ruleset | sort", "^"+regexp.QuoteMeta(rules)+"$")

	h.sh("incus config device set a eth0 connected=false; incus restart -f a", "")
	h.await("incus exec a -- cat /sys/class/net/eth0/operstate", "^down$")
	h.incus("delete", "-f", "a")
	h.await("incus network list-leases br0 -f csv | grep -vc GATEWAY", "^0$")
}

func TestStoppedContainersKeepTheirAddresses(t *testing.T) {
	h := withContainers(t)
	h.incus("network", "set", "br0", "ipv4.dhcp.ranges=10.9.0.10-10.9.0.14")
	names, had := []string{"a", "b", "c", "d", "e"}, map[string]string{}
	for _, name := range names {
		h.incus("launch", "tiny", name, "-n", "br0")
		had[name] = h.addressOf(name)
	}
	h.incus("stop", "--all", "--force")
	for _, name := range slices.Backward(names) {
		if h.incus("start", name); h.addressOf(name) != had[name] {
			t.Errorf("%s had %s, and has %s", name, had[name], h.addressOf(name))
		}
	}
	h.sh("incus stop -f a; incus config device remove a eth0; incus launch tiny f -n br0", "")
	if got := h.addressOf("f"); got != had["a"] {
		t.Errorf("the only free address is %s, and f has %s", had["a"], got)
	}
}

func TestListOfASummaryEqualsTheFullOne(t *testing.T) {
	h := withContainers(t)
	h.sh(`incus launch tiny a -n br0; incus launch tiny frozen -n br0 --ephemeral; incus launch tiny plain; incus init tiny stopped
		incus snapshot create stopped; incus exec a -- ip address add 10.5.5.5/32 dev lo`, "")
	h.addressOf("a")
	h.addressOf("frozen")
	h.incus("pause", "frozen")
	summary := h.sh("incus list -f csv -c ns46tSH", `^a,RUNNING,10\.9\.0\.\d+ \(eth0\),`)
	if full := h.sh("incus list -f csv -c ns46tSHd | sed 's/,$//'", ""); summary != full {
		t.Errorf("the summary is\n%s\nand the full list\n%s", summary, full)
	}
}

func TestBridgeKeysReachContainersAndTheHost(t *testing.T) {
	h := withContainers(t)
	h.sh(`incus network set br0 dns.mode=none; incus launch tiny a -n br0
		printf '#!/bin/sh\n[ $1 != bound ] || echo "got $dns|$search|$staticroutes"' | incus file push --mode 0755 - a/show`, "")
	h.addressOf("a")
	const lease = "incus exec a -- udhcpc -fnq -O search -O staticroutes -s /show 2>&1 | grep ^got"
	h.sh(lease, `^got 10.9.0.1\|\|$`)
	h.incus("network", "set", "br0", "dns.nameservers=10.9.0.2,10.9.0.3,fd42::2", "dns.search=a.example,b.example", "ipv4.dhcp.routes=10.8.0.0/16,10.9.0.5",
		"ipv6.address=fd42::1/64", "ipv4.routes=10.7.0.0/24", "ipv6.routes=fd43::/64")
	h.sh(lease, `^got 10.9.0.2 10.9.0.3\|a.example b.example\|10.8.0.0/16 10.9.0.5 0.0.0.0/0 10.9.0.1$`)
	const routes = "ip route show 10.7.0.0/24; ip -6 route show fd43::/64"
	h.sh(routes, "^10.7.0.0/24 dev br0.*\nfd43::/64 dev br0")
	h.sh("incus config set network.hwaddr_pattern=02:aa:bb:xx:xx:xx; incus network set br0 ipv4.routes= ipv6.routes=; "+routes, "^$")
	h.sh("ip link show br0", "ether 02:aa:bb:")
	h.sh("incus network set br0 ipv4.nat.order=after", `^Warning: "ipv4.nat.order" has no effect`)
}

func TestSlowDnsmasqIsNotKilled(t *testing.T) {
	h := withContainers(t)
	dnsmasq, err := exec.LookPath("dnsmasq")
	dir := t.TempDir()
	wrapper := fmt.Sprintf("#!/bin/sh\ncase \"$*\" in *--test*) ;; *) echo >>%s/starts; sleep 1 ;; esac\nexec %s \"$@\"\n", dir, dnsmasq)
	h.must(errors.Join(err, os.WriteFile(dir+"/dnsmasq", []byte(wrapper), 0o755)))
	h.stop()
	h.path = dir
	h.start()
	h.incus("launch", "tiny", "a", "-n", "br0")
	h.addressOf("a")
	h.sh("wc -l <"+dir+"/starts", "^1$")
}
