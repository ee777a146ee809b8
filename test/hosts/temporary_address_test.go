package hosts

import (
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/test/internal/servers"
)

// withPrivacyAddress adds a host that has only IPv6: the fixed address 2001:db8::N, and a temporary one, which it returns.
func (l *lab) withPrivacyAddress(n int) (h *host, temporary string) {
	l.t.Helper()
	h = l.host(fmt.Sprintf("server%d", n), fmt.Sprintf("192.0.2.%d", n))
	h.sh(fmt.Sprintf(`ip -4 address flush dev eth0; cd /proc/sys/net/ipv6/conf/eth0; echo 0 >accept_dad; echo 2 >use_tempaddr
		ip address add 2001:db8::%d/64 dev eth0 mngtmpaddr nodad`, n), "")
	const show = "ip -o -6 address show dev eth0 temporary -tentative | grep -o '2001:[^/]*'"
	h.await(show, "2001:")
	return h, strings.TrimSpace(h.sh(show, ""))
}

func TestMembersGetAddressesThatLast(t *testing.T) {
	servers.Need(t, "ip")
	t.Parallel()
	l := newLab(t)
	one, _ := l.withPrivacyAddress(1)
	two, _ := l.withPrivacyAddress(2)
	one.sh("ip address add 2001:db8::dead/64 dev eth0 nodad preferred_lft 0 valid_lft 600", "")
	one.sh("! echo yes | incus admin init", `\[default=2001:db8::1\]`)

	const file = "{initiator: server1, session_passphrase: maple orbit, systems: [{name: server1}, {name: server2}]}"
	printed, errs := form([]*host{one, two}, file, "--preseed")
	for i, err := range errs {
		if err != nil || strings.Contains(printed[i], "Warning") || strings.Contains(printed[i], "several addresses") {
			t.Fatalf("server%d: %v\n%s", i+1, err, printed[i])
		}
	}
	one.sh("incus cluster list -f csv -c u", `^https://\[2001:db8::1\]:8443\nhttps://\[2001:db8::2\]:8443$`)
	one.sh("! incus cluster doctor | grep address_", "^$")

	one.incus("config", "set", "core.https_address=:8443")
	token, err := api.ParseCertificateAddToken(one.incus("config", "trust", "add", "laptop", "--quiet"))
	l.must(err)
	if got := fmt.Sprint(token.Addresses); got != "[[2001:db8::1]:8443 [2001:db8::2]:8443]" {
		t.Errorf("the client's token has the addresses %s", got)
	}
}

func TestTemporaryMemberAddressIsWarnedOfAndTheRemedyWorks(t *testing.T) {
	servers.Need(t, "ip")
	t.Parallel()
	l := newLab(t)
	one, _ := l.withPrivacyAddress(1)
	two, temporary := l.withPrivacyAddress(2)
	one.sh(`ip address add 2001:db8::dead/64 dev eth0 nodad preferred_lft 0 valid_lft 600
		echo "{config: {core.https_address: '[2001:db8::dead]'}, cluster: {enabled: true, server_name: server1}}" | incus admin init --preseed`,
		`^Warning: 2001:db8::dead is a deprecated address.*set-address \[2001:db8::1\]:8443$`)
	one.sh("incus cluster add server2", "Warning: server1 will become unreachable")
	one.sh("incus admin cluster set-address '[2001:db8::1]:8443'", "")

	two.sh(joinScript(one.token("server2"), temporary, ""), `Warning: `+temporary+` is a temporary IPv6 address.*set-address \[2001:db8::2\]:8443`)
	one.sh("incus cluster doctor | grep -A1 address_temporary", `(?s)^[^\n]*WARNING[^\n]*server2 will become unreachable.*set-address \[2001:db8::2\]:8443$`)
	two.sh("incus admin cluster set-address '[2001:db8::2]:8443'", "")
	one.await("incus cluster doctor | grep -c address_", "^0")
}
