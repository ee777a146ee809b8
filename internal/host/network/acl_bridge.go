package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/shared/bounded"
)

// ErrNoBridgeNetfilter is the cause of an error if the kernel cannot pass the traffic within a bridge to the inet hooks.
var ErrNoBridgeNetfilter = errors.New("the kernel module br_netfilter is not available")

// loadBridgeNetfilter loads br_netfilter if necessary. That enables it for all bridges of the host, which is then undone.
func loadBridgeNetfilter(ctx context.Context) error {
	if _, err := os.Stat("/proc/sys/net/bridge"); err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	if _, messages, err := bounded.Run(exec.CommandContext(ctx, "modprobe", "br_netfilter")); err != nil {
		return fmt.Errorf("%w: modprobe: %.8192s", ErrNoBridgeNetfilter, strings.TrimSpace(fmt.Sprintf("%v %s", err, messages)))
	}
	for _, tables := range []string{"iptables", "ip6tables", "arptables"} {
		if err := sysctl("net/bridge/bridge-nf-call-"+tables, "0"); err != nil {
			return fmt.Errorf("%w: %w", ErrNoBridgeNetfilter, err)
		}
	}
	return nil
}

// enableBridgeFilters passes the traffic within some bridges to the inet hooks. It skips those that do not exist yet.
func enableBridgeFilters(ctx context.Context, bridges []string) error {
	if len(bridges) == 0 {
		return nil
	}
	if err := loadBridgeNetfilter(ctx); err != nil {
		return err
	}
	for _, name := range bridges {
		if err := setBridgeFilter(name, 1); err != nil {
			return fmt.Errorf("enable br_netfilter on %s: %w", name, err)
		}
	}
	return nil
}

// setBridgeFilter sets nf_call_iptables and nf_call_ip6tables, for which package netlink has no function.
func setBridgeFilter(name string, value uint8) error {
	return changeLink(name, func(link netlink.Link) error {
		message := nl.NewIfInfomsg(unix.AF_UNSPEC)
		message.Index = int32(link.Attrs().Index)
		info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
		info.AddRtAttr(nl.IFLA_INFO_KIND, nl.NonZeroTerminated("bridge"))
		data := info.AddRtAttr(nl.IFLA_INFO_DATA, nil)
		data.AddRtAttr(nl.IFLA_BR_NF_CALL_IPTABLES, []byte{value})
		data.AddRtAttr(nl.IFLA_BR_NF_CALL_IP6TABLES, []byte{value})
		request := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_ACK)
		request.AddData(message)
		request.AddData(info)
		_, err := request.Execute(unix.NETLINK_ROUTE, 0)
		return err
	})
}

// filteredFile exists in the directory of a bridge on which ACLs are enforced. With it, the next daemon computes the same
// arguments for dnsmasq before it knows the ACLs.
const filteredFile = "filtered"

func (m *Manager) isMarkedFiltered(n Network) bool {
	_, err := os.Stat(filepath.Join(m.dir(n), filteredFile))
	return err == nil
}

// markFiltered records whether ACLs are enforced on a bridge, and restarts its dnsmasq after a change. It skips a bridge that
// does not exist.
func (m *Manager) markFiltered(n Network, filtered bool) error {
	if m.isMarkedFiltered(n) == filtered {
		return nil
	}
	defer m.networks.Lock(n.Name)()
	if _, err := os.Stat(filepath.Join(m.dir(n), markFile)); err != nil {
		return durable.IgnoreMissing(err)
	}
	var err error
	if filtered {
		err = m.writeFile(n, filteredFile, "")
	} else if err = setBridgeFilter(n.Name, 0); err == nil {
		err = os.Remove(filepath.Join(m.dir(n), filteredFile))
	}
	if err == nil {
		m.resumeServer(m.servers.Get(n.ID))
	}
	return err
}

// filteredArgs returns the arguments with which dnsmasq identifies its clients by their MAC address alone, which the NICs'
// filters verify. A client identifier or a host name could be another container's.
func (m *Manager) filteredArgs(n Network) []string {
	isFiltered := m.isMarkedFiltered(n)
	switch {
	case !isFiltered && !m.isMarkedConfined(n):
		return nil
	case !isFiltered || n.Config["dns.mode"] == "dynamic" || n.Config["dns.mode"] == "none" || isOverlay(n):
		return []string{"--dhcp-ignore-clid"}
	}
	return []string{"--dhcp-ignore-clid", "--dhcp-ignore-names"}
}

// ConntrackUsage returns the number of tracked connections, and its limit. It fails with api.NotFound if none are tracked.
func ConntrackUsage() (count, limit float64, err error) {
	for name, value := range map[string]*float64{"count": &count, "max": &limit} {
		text, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
		if err != nil {
			return 0, 0, api.NotFound
		}
		if _, err := fmt.Sscan(string(text), value); err != nil {
			return 0, 0, err
		}
	}
	return count, limit, nil
}
