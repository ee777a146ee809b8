package network

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"incusd/api"
)

const (
	leaseFile = "dnsmasq.leases"
	pidFile   = "dnsmasq.pid"
	rawFile   = "dnsmasq.raw"
)

// serverArgs returns the arguments of dnsmasq. They are nil for a bridge without addresses.
func (m *Manager) serverArgs(n Network) ([]string, error) {
	v4, v6 := address(n, "ipv4.address"), address(n, "ipv6.address")
	if v4 == "" && v6 == "" {
		return nil, nil
	}
	domain := cmp.Or(n.Config["dns.domain"], "incus")
	args := []string{
		"--keep-in-foreground", "--pid-file=" + filepath.Join(m.dir(n), pidFile), "--no-ping", "--strict-order",
		"--bind-interfaces", "--except-interface=lo", "--interface=" + n.Name, "--dhcp-no-override", "--dhcp-authoritative",
		m.leaseArg(n),
	}
	if isOverlay(n) {
		args = append(args, m.overlayArgs(n)...)
	} else {
		args = append(args, "--dhcp-hostsfile="+m.hosts(n.Name), "--addn-hosts="+m.staticNames(n.Name))
	}
	args = append(args, m.filteredArgs(n)...)
	if !configuresLogging(n) {
		args = append(args, "--quiet-dhcp", "--quiet-dhcp6", "--quiet-ra") // errors are still logged
	}
	if os.Geteuid() == 0 {
		args = append(args, "--user=nobody")
	}
	args = append(args, m.hostsArgs(n)...)
	if n.Config["dns.mode"] == "none" {
		args = append(args, "--dhcp-ignore-names")
	} else {
		args = append(args, "--domain="+domain, "--local=/"+domain+"/", "--interface-name=_gateway."+domain+","+n.Name)
	}
	if v4 != "" {
		more, err := dhcp4(n, v4)
		if err != nil {
			return nil, err
		}
		args = append(args, more...)
	}
	if v6 != "" {
		args = append(args, dhcp6(n)...)
	}
	return args, nil
}

func dhcp4(n Network, cidr string) ([]string, error) {
	ip, subnet, err := net.ParseCIDR(cidr)
	if err != nil {
		return nil, err
	}
	args := []string{"--listen-address=" + ip.String()}
	if n.Config["ipv4.dhcp"] == "false" {
		return args, nil
	}
	expiry := cmp.Or(n.Config["ipv4.dhcp.expiry"], "1h")
	ranges := api.ParseList(n.Config["ipv4.dhcp.ranges"])
	if isOverlay(n) { // the cluster allocates every address
		ranges = []string{subnet.IP.String() + ",static," + net.IP(subnet.Mask).String()}
	} else if len(ranges) == 0 {
		first, last := hosts(ip, subnet)
		ranges = []string{first.String() + "-" + last.String()}
	}
	for _, r := range ranges {
		args = append(args, "--dhcp-range="+strings.ReplaceAll(r, "-", ",")+","+expiry)
	}
	args = append(args, routeOptions(n, ip)...)
	args = append(args, resolverOptions(n, 4)...)
	if mtu := n.Config["bridge.mtu"]; mtu != "" {
		args = append(args, option("option:mtu", mtu))
	}
	return args, nil
}

// hosts returns the first and last address that DHCP can assign. The first address of a subnet is excluded, since the
// bridge usually has it. In a subnet of two addresses, the result is the one that the bridge does not have.
func hosts(bridge net.IP, subnet *net.IPNet) (first, last net.IP) {
	base := binary.BigEndian.Uint32(subnet.IP.To4())
	ones, bits := subnet.Mask.Size()
	if bits-ones == 1 {
		other := ipv4(base ^ 1 ^ (binary.BigEndian.Uint32(bridge.To4()) & 1))
		return other, other
	}
	return ipv4(base + 2), ipv4(base + 1<<(bits-ones) - 2)
}

func ipv4(n uint32) net.IP { return binary.BigEndian.AppendUint32(nil, n) }

func dhcp6(n Network) []string {
	expiry := cmp.Or(n.Config["ipv6.dhcp.expiry"], "1h")
	args, advertises := resolverOptions(n, 6), n.Config["ipv6.ra"] != "false"
	if advertises {
		args = append(args, "--enable-ra")
	}
	switch {
	case !advertises && n.Config["ipv6.dhcp"] == "false":
		return nil
	case !advertises && n.Config["ipv6.dhcp.stateful"] != "true":
		return append(args, "--dhcp-range=::,static") // stateless DHCPv6; the ra-* modes would advertise
	case n.Config["ipv6.dhcp"] == "false":
		return append(args, "--dhcp-range=::,constructor:"+n.Name+",ra-only")
	case n.Config["ipv6.dhcp.stateful"] == "true" && isOverlay(n):
		subnet, _ := netip.ParsePrefix(n.Config["ipv6.address"])
		return append(args, fmt.Sprintf("--dhcp-range=%s,static,%d,%s", subnet.Masked().Addr(), max(subnet.Bits(), 64), expiry))
	case isOverlay(n):
		return append(args, "--dhcp-range=::,constructor:"+n.Name+",ra-stateless")
	case n.Config["ipv6.dhcp.stateful"] == "true":
		for _, r := range api.ParseList(n.Config["ipv6.dhcp.ranges"]) {
			args = append(args, "--dhcp-range="+strings.ReplaceAll(r, "-", ",")+",64,"+expiry)
		}
		if n.Config["ipv6.dhcp.ranges"] != "" {
			return args
		}
		return append(args, "--dhcp-range=::2,::ffff:ffff:ffff:ffff,constructor:"+n.Name+",64,"+expiry)
	}
	return append(args, "--dhcp-range=::,constructor:"+n.Name+",ra-stateless,ra-names")
}
