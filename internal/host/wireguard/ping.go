package wireguard

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"incusd/internal/base/collect"
)

const (
	// pingAttempts requests are sent to a target that does not answer, each after pingPause. A late reply still counts.
	pingAttempts = 4
	pingPause    = 375 * time.Millisecond

	ipv6Header             = 40
	echoHeader             = 8
	echoRequest, echoReply = 128, 129
)

// Ping sends IP packets of a size, or the smallest, from an address of the mesh. It returns the round trips of the targets that
// have answered, within a second and a half.
func (*Interface) Ping(ctx context.Context, from netip.Addr, targets []netip.Addr, size int) (map[netip.Addr]time.Duration, error) {
	conn, err := net.ListenIP("ip6:58", &net.IPAddr{IP: from.AsSlice()})
	if err != nil {
		return nil, fmt.Errorf("open a socket for probes: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.SetReadBuffer(1 << 20) // with a smaller one, a large cluster only needs more attempts
	request := make([]byte, max(size-ipv6Header, echoHeader))
	request[0] = echoRequest // the kernel adds the checksum
	id := uint16(rand.Uint32())
	binary.BigEndian.PutUint16(request[4:], id)

	silent, roundTrips := collect.Set(targets), map[netip.Addr]time.Duration{}
	reply := make([]byte, len(request))
	var sent []time.Time // by the sequence number of the request
	for len(sent) < pingAttempts && len(silent) > 0 && ctx.Err() == nil {
		request[7] = byte(len(sent))
		sent = append(sent, time.Now())
		_ = conn.SetDeadline(time.Now().Add(pingPause))
		for target := range silent {
			_, _ = conn.WriteToIP(request, &net.IPAddr{IP: target.AsSlice()}) // a packet that cannot be sent counts as lost
		}
		for len(silent) > 0 {
			n, source, err := conn.ReadFromIP(reply)
			if err != nil {
				break
			}
			target, _ := netip.AddrFromSlice(source.IP)
			isOurs := n == len(request) && reply[0] == echoReply && binary.BigEndian.Uint16(reply[4:]) == id && int(reply[7]) < len(sent)
			if isOurs && silent[target] {
				delete(silent, target)
				roundTrips[target] = time.Since(sent[reply[7]])
			}
		}
	}
	return roundTrips, nil
}
