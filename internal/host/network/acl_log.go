package network

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/config/aclrule"
)

const (
	// MaxACLLog is the number of packets that the log of one ACL keeps on each host.
	MaxACLLog = 1000
	// logPause is the least time between two entries. The kernel discards what the daemon does not read in time.
	logPause = time.Millisecond
)

// The constants of NFLOG, from linux/netfilter/nfnetlink_log.h.
const (
	nflogPacket, nflogConfig                           = 0, 1
	nflogCommand, nflogMode, nflogQueueLength          = 1, 2, 5
	nflogBind, nflogCopyPacket                         = 1, 2
	nflogInput, nflogOutput, nflogPayload, nflogPrefix = 4, 5, 9, 10
)

// A LoggedPacket is an entry in the log of an ACL.
type LoggedPacket struct {
	// Container has the NIC whose policy has decided.
	Container string
	api.NetworkACLLogEntry
}

// aclLog has the latest packets that logged rules and defaults have matched.
type aclLog struct {
	// needed is closed with the first rules, so that other hosts do not load the kernel's module.
	needed chan struct{}
	once   sync.Once

	mu      sync.Mutex
	ports   aclPorts
	packets map[string][]*LoggedPacket // by the name of the ACL
}

// logGroup returns the NFLOG group of a table, away from the low numbers that administrators choose.
func logGroup(table string) uint16 {
	sum := sha256.Sum256([]byte(table))
	return 1<<15 | binary.BigEndian.Uint16(sum[:])
}

func (l *aclLog) start() { l.once.Do(func() { close(l.needed) }) }

func (l *aclLog) setPorts(ports aclPorts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ports = ports
}

// retain drops the logs of the ACLs that no longer exist.
func (l *aclLog) retain(acls map[string]ACL) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.packets, func(name string, _ []*LoggedPacket) bool {
		_, exists := acls[name]
		return !exists
	})
}

// ACLLog returns the packets that this daemon has logged for an ACL, the oldest first.
func (m *Manager) ACLLog(name string) []LoggedPacket {
	m.aclLog.mu.Lock()
	defer m.aclLog.mu.Unlock()
	return collect.Map(m.aclLog.packets[name], func(p *LoggedPacket) LoggedPacket { return *p })
}

// receiveACLLog fills the log until ctx ends.
func (m *Manager) receiveACLLog(ctx context.Context) {
	select {
	case <-m.aclLog.needed:
	case <-ctx.Done():
	}
	for warned := false; ctx.Err() == nil; wait.Sleep(ctx, restoreRetry) {
		if err := m.aclLog.receive(ctx, logGroup(m.aclTable())); ctx.Err() == nil && !warned {
			m.cfg.Log.Warn("cannot receive the packets that network ACLs log; retrying", "err", err)
			warned = true
		}
	}
}

func (l *aclLog) receive(ctx context.Context, group uint16) error {
	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, socket.Close)()
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_ULOG<<8|nflogConfig, 0)
	request.AddRawData(slices.Concat(
		binary.BigEndian.AppendUint16([]byte{unix.AF_UNSPEC, unix.NFNETLINK_V0}, group),
		nl.NewRtAttr(nflogCommand, []byte{nflogBind}).Serialize(),
		nl.NewRtAttr(nflogMode, []byte{0, 0, 0, 128, nflogCopyPacket, 0}).Serialize(), // the first 128 bytes
		nl.NewRtAttr(nflogQueueLength, []byte{0, 0, 0, 1}).Serialize()))
	if err := socket.Send(request); err != nil {
		return err
	}
	for {
		messages, _, err := socket.Receive()
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return err
		}
		for _, message := range messages {
			switch {
			case len(message.Data) < nl.SizeofNfgenmsg:
			case message.Header.Type == unix.NLMSG_ERROR:
				return syscall.Errno(-int32(binary.NativeEndian.Uint32(message.Data)))
			case message.Header.Type == unix.NFNL_SUBSYS_ULOG<<8|nflogPacket:
				l.add(message.Data)
				wait.Sleep(ctx, logPause)
			}
		}
	}
}

// add attributes a message of NFLOG to a NIC, and appends it to the log of the rule's ACL, or of all the NIC's ACLs for a default.
func (l *aclLog) add(message []byte) {
	attributes := map[uint16][]byte{}
	list, _ := nl.ParseRouteAttr(message[nl.SizeofNfgenmsg:])
	for _, a := range list {
		attributes[a.Attr.Type] = a.Value
	}
	payload := attributes[nflogPayload]
	if message[0] == unix.NFPROTO_NETDEV {
		payload = payload[min(len(payload), 14):] // the egress hook sees the Ethernet header
	}
	entry, ok := parsePacket(payload)
	prefix := strings.Fields(unix.ByteSliceToString(attributes[nflogPrefix]))
	if !ok || len(prefix) < 2 {
		return
	}
	entry.Time, entry.Direction, entry.Action = time.Now().UTC(), prefix[0], prefix[1]
	index, own := attributes[nflogOutput], entry.Destination
	if entry.Direction == string(aclrule.Egress) {
		index, own = attributes[nflogInput], entry.Source
	}
	if len(index) != 4 {
		return
	}
	link, err := netlink.LinkByIndex(int(binary.BigEndian.Uint32(index)))
	if err != nil {
		return // it has gone with its container
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p, ok := l.portAt(link.Attrs().Name, netip.MustParseAddr(own))
	if !ok {
		return
	}
	acls := prefix[2:]
	if len(acls) == 0 {
		acls = p.policy.ACLs
	}
	packet := &LoggedPacket{p.container, entry}
	for _, name := range acls {
		kept := l.packets[name]
		l.packets[name] = append(kept[max(0, len(kept)+1-MaxACLLog):], packet)
	}
}

// portAt returns the NIC that has an interface as its host end, or an address on it as its bridge. As in the rules, an address
// takes precedence over a route.
func (l *aclLog) portAt(link string, a netip.Addr) (routed aclPort, ok bool) {
	for _, p := range l.ports.plugged {
		switch {
		case p.hostName == link, p.bridge == link && slices.Contains(p.addresses, a):
			return p, true
		case p.bridge == link && p.policy.Filters() && inAny(p.routes, a) && (!ok || p.hostName < routed.hostName):
			routed, ok = p, true
		}
	}
	for _, p := range l.ports.remote { // see addVouching
		if !a.IsLinkLocalUnicast() && slices.Contains(p.addresses, a) {
			return p, true
		}
	}
	return routed, ok
}

// parsePacket describes the beginning of an IP packet.
func parsePacket(packet []byte) (entry api.NetworkACLLogEntry, ok bool) {
	var protocol byte
	var addresses, payload []byte
	switch {
	case len(packet) >= 20 && packet[0]>>4 == 4:
		protocol, addresses, payload = packet[9], packet[12:20], packet[min(len(packet), int(packet[0]&0xf)*4):]
	case len(packet) >= 40 && packet[0]>>4 == 6:
		protocol, addresses, payload = packet[6], packet[8:40], packet[40:]
		extensions := []byte{unix.IPPROTO_HOPOPTS, unix.IPPROTO_ROUTING, unix.IPPROTO_FRAGMENT, unix.IPPROTO_DSTOPTS}
		for len(payload) >= 2 && slices.Contains(extensions, protocol) {
			protocol, payload = payload[0], payload[min(len(payload), (int(payload[1])+1)*8):]
		}
	default:
		return entry, false
	}
	source, _ := netip.AddrFromSlice(addresses[:len(addresses)/2])
	destination, _ := netip.AddrFromSlice(addresses[len(addresses)/2:])
	entry.Source, entry.Destination = source.String(), destination.String()
	names := map[byte]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp", unix.IPPROTO_ICMP: "icmp", unix.IPPROTO_ICMPV6: "icmp6"}
	entry.Protocol = names[protocol]
	switch {
	case entry.Protocol == "":
		entry.Protocol = strconv.Itoa(int(protocol))
	case len(payload) < 4:
	case strings.HasPrefix(entry.Protocol, "icmp"):
		entry.ICMPType, entry.ICMPCode = strconv.Itoa(int(payload[0])), strconv.Itoa(int(payload[1]))
	default:
		entry.SourcePort = strconv.Itoa(int(binary.BigEndian.Uint16(payload)))
		entry.DestinationPort = strconv.Itoa(int(binary.BigEndian.Uint16(payload[2:])))
	}
	return entry, true
}
