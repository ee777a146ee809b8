package session

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

// The multicast groups for discovery. Routers do not forward their scope.
var (
	group4 = net.IPv4(239, 255, 73, 78)
	group6 = net.ParseIP("ff02::494e")
)

// The discovery query, and the prefix of a reply, which is followed by the session's port. A reply is no longer than
// the query, to prevent amplification.
const (
	question = "incus: is a session open here? 1"
	reply    = "incus: session 1 port "
)

// startResponder answers discovery queries on the network of an address until stop is called. Without multicast, guests
// need the explicit address.
func startResponder(at *net.TCPAddr) (stop func()) {
	iface := interfaceOf(at.IP)
	if iface == nil {
		return func() {}
	}
	network, group := "udp4", group4
	if at.IP.To4() == nil {
		network, group = "udp6", group6
	}
	conn, err := net.ListenMulticastUDP(network, iface, &net.UDPAddr{IP: group, Port: Port})
	if err != nil {
		return func() {}
	}
	var working sync.WaitGroup
	working.Go(func() {
		buffer := make([]byte, 100)
		for {
			n, from, err := conn.ReadFromUDP(buffer)
			if err != nil {
				return
			}
			if string(buffer[:n]) == question {
				respond(at, from)
			}
		}
	})
	return func() {
		conn.Close()
		working.Wait()
	}
}

// respond replies with the session's address. A lost reply is harmless, because queries are repeated.
func respond(at *net.TCPAddr, to *net.UDPAddr) {
	conn, err := net.DialUDP("udp", &net.UDPAddr{IP: at.IP, Zone: at.Zone}, to)
	if err != nil {
		return
	}
	defer conn.Close()
	fmt.Fprintf(conn, "%s%d", reply, at.Port)
}

// interfaceOf returns the network interface that has ip.
func interfaceOf(ip net.IP) *net.Interface {
	ifaces, err := net.Interfaces()
	if err != nil {
		return nil
	}
	for _, iface := range ifaces {
		for _, own := range addressesOf(iface) {
			if own.Equal(ip) {
				return &iface
			}
		}
	}
	return nil
}

func addressesOf(iface net.Interface) []net.IP {
	all, err := iface.Addrs()
	if err != nil {
		return nil
	}
	var out []net.IP
	for _, a := range all {
		if network, ok := a.(*net.IPNet); ok {
			out = append(out, network.IP)
		}
	}
	return out
}

// queryMulticast sends discovery queries on all networks of this host, or only on that of from, and reports the
// sessions found until ctx is done.
func queryMulticast(ctx context.Context, from net.IP, found func(address string)) {
	for ctx.Err() == nil {
		var wg sync.WaitGroup
		ifaces, _ := net.Interfaces() // on error there is nothing to query
		for _, iface := range ifaces {
			if iface.Flags&net.FlagUp == 0 {
				continue
			}
			for _, own := range addressesOf(iface) {
				if from == nil || own.Equal(from) {
					wg.Go(func() { queryInterface(ctx, iface, own, found) })
				}
			}
		}
		wg.Go(func() {
			select {
			case <-time.After(discoveryInterval):
			case <-ctx.Done():
			}
		})
		wg.Wait()
	}
}

// queryInterface sends one query from one address and briefly waits for replies.
func queryInterface(ctx context.Context, iface net.Interface, own net.IP, found func(address string)) {
	to := &net.UDPAddr{IP: group4, Port: Port}
	local := &net.UDPAddr{IP: own}
	if own.To4() == nil {
		to = &net.UDPAddr{IP: group6, Port: Port, Zone: iface.Name}
		if own.IsLinkLocalUnicast() {
			local.Zone = iface.Name
		}
	}
	conn, err := net.ListenUDP("udp", local)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := conn.WriteToUDP([]byte(question), to); err != nil {
		return
	}
	if err := conn.SetReadDeadline(time.Now().Add(discoveryInterval)); err != nil {
		return
	}
	buffer := make([]byte, 100)
	for {
		n, host, err := conn.ReadFromUDP(buffer)
		if err != nil {
			return
		}
		text, ok := strings.CutPrefix(string(buffer[:n]), reply)
		if port, err := strconv.ParseUint(text, 10, 16); ok && err == nil && port != 0 {
			found(net.JoinHostPort((&net.IPAddr{IP: host.IP, Zone: host.Zone}).String(), text))
		}
	}
}

// withPort adds the default port to an address that has none.
func withPort(address string) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), strconv.Itoa(Port))
}
