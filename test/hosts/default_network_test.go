package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// answering returns a script that runs the dialogue with these answers, and with the defaults for all later questions.
func answering(answers ...string) string {
	return "incus admin init <<'END'\n" + strings.Join(answers, "\n") + strings.Repeat("\n", 10) + "END"
}

// hostWithout starts a host whose PATH lacks a program, and returns the function that installs it.
func (l *lab) hostWithout(program, name, address string) (h *host, install func()) {
	h, bin := l.attach(name, address), filepath.Join(l.dir, name+"-bin")
	l.must(os.Mkdir(bin, 0o755))
	link := func(name string) {
		if path, err := exec.LookPath(name); err == nil {
			l.must(os.Symlink(path, filepath.Join(bin, name)))
		}
	}
	for _, name := range []string{"nft", "dnsmasq", "wireguard-go"} {
		if name != program {
			link(name)
		}
	}
	h.env = []string{"PATH=" + bin}
	h.start()
	h.env = nil
	return h, func() { link(program) }
}

//test:long
func TestDefaultNetworkWaitsForWhatItsHostsLack(t *testing.T) {
	l := overlayLab(t)
	one, installOnFirst := l.hostWithout("dnsmasq", "server1", "192.0.2.101")
	said := one.sh(answering("yes", "", "no", "server1", "no", "no"), `(?s)cluster is formed.*dnsmasq-base`)
	one.sh("incus config get cluster.mesh; incus cluster list -f csv -c n", `^\s*server1$`)
	installOnFirst()
	one.sh(regexp.MustCompile(`then run: (.*)`).FindStringSubmatch(said)[1], "")
	one.sh("incus config get cluster.mesh; incus profile device get default eth0 network", "^true\nincusbr0$")
	join := func(h *host, pattern string) {
		t.Helper()
		h.sh(answering("yes", "", "yes", strings.TrimSpace(one.token(h.name)), "yes"), pattern)
	}

	two, installOnSecond := l.hostWithout("nft", "server2", "192.0.2.102")
	join(two, `(?s)"incusbr0" is unavailable.*nftables`)

	three := l.host("server3", "192.0.2.103")
	three.sh("ip link add incusbr0 type bridge", "")
	join(three, `"incusbr0" already exists`)

	four := l.host("server4", "192.0.2.104")
	four.sh(fmt.Sprintf("ip address add %s dev eth0", one.sh("incus network get incusbr0 ipv4.address", "")), "")
	four.sh(joinScript(one.token("server4"), four.address, ""), `"incusbr0" is unavailable.*ipv4.address=auto`)

	one.sh("! incus cluster doctor -f yaml | grep tunnel_blocked", "") // no firewall is the cause

	installOnSecond()
	three.sh("ip link delete incusbr0", "")
	one.sh("incus network set incusbr0 ipv4.address=auto", "")
	one.await("incus network show incusbr0 | grep -E '^(status|message):'", "^status: Created$")
	one.await("incus cluster doctor -f yaml | grep -c 'path_mtu: 1350$'", "^12$")
}

//test:long
func TestDialogueNamesAFirewallThatBlocksTheDefaultNetwork(t *testing.T) {
	const dropForwarding = `ip route replace default via 192.0.2.1
		nft 'table inet admin { chain forward { type filter hook forward priority 0; policy drop; }; }'`
	l := overlayLab(t)
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	one.sh(dropForwarding, "")
	one.sh(answering("yes", "", "no", "server1", "no", "no"), `Warning: .*outbound`)
	one.sh("incus storage create local dir", "")

	blocked := "neighbors"
	if _, err := two.try("echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables"); err == nil { // as Docker does
		two.sh(dropForwarding, "")
	} else {
		blocked = "DHCP"
		two.sh(`nft 'table inet admin { chain input { type filter hook input priority 0; udp dport 67 drop; }; }'`, "")
	}
	said := two.sh(joinScript(one.token("server2"), two.address, ""), blocked+".*no container")
	one.sh("! incus create --empty a -s local --target server2", "cannot use overlay")
	two.sh(regexp.MustCompile("`(nft .*?)`").FindStringSubmatch(said)[1], "")
	one.await("incus create --empty a -s local --target server2 && echo created", "created$")
}

func TestHostWithoutAMeshFormsItsClusterWithoutANetwork(t *testing.T) {
	h := overlayLab(t).host("server1", "192.0.2.101")
	h.sh("ip link add taken up type vxlan id 1 dstport 8443", "")
	h.sh(answering("yes", "", "no", h.name, "no", "no"), `(?s)have no network.*UDP port 8443 is in use.*then run`)
	h.sh("incus cluster list -f csv -c s; incus config get cluster.mesh; ! ip -o link | grep -E 'incusbr|iwg'", `^ONLINE\s*$`)
}

//test:long
func TestDefaultNetworkFormsByHostNames(t *testing.T) {
	l := overlayLab(t)
	l.etcHosts = map[string]string{"first": "127.0.1.1 first\n192.0.2.102 second\n", "second": "127.0.1.1 second\n192.0.2.101 first\n"}
	one, two := l.host("first", "192.0.2.101"), l.host("second", "192.0.2.102")
	one.sh(answering("yes", "first", "no", "first", "no", "no"), "")
	two.sh(joinScript(one.token("second"), "second", ""), "")
	one.awaitTunnels(2, 1350)
}
