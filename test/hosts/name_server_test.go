package hosts

import (
	"bytes"
	"encoding/binary"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// A nameServer answers DNS queries on the lab's bridge.
type nameServer struct {
	mu sync.Mutex
	// records has IPv4 addresses, separated by spaces, by name.
	records map[string]string
	// code is the response code of all answers, or dropQueries.
	code int
}

// Values of nameServer.code.
const dropQueries, answerQueries, serverFailure, unknownName = -1, 0, 2, 3

// useNameServers starts two name servers, and makes them those of the hosts with the given names, which must not exist yet.
func (l *lab) useNameServers(records map[string]string, hosts ...string) (first, second *nameServer) {
	l.resolvConf, l.etcHosts = filepath.Join(l.dir, "resolv.conf"), map[string]string{}
	l.must(os.WriteFile(l.resolvConf, []byte("nameserver 192.0.2.53\nnameserver 192.0.2.54\n"), 0o644))
	for _, name := range hosts {
		l.etcHosts[name] = ""
	}
	return l.nameServer("192.0.2.53", records), l.nameServer("192.0.2.54", records)
}

func (l *lab) nameServer(address string, records map[string]string) *nameServer {
	hub := l.at(l.hub)
	bridge, err := hub.LinkByName("hub")
	l.must(err)
	subnet, err := netlink.ParseAddr(address + "/24")
	l.must(err)
	l.must(hub.AddrAdd(bridge, subnet))
	var socket net.PacketConn
	opened := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread stays in the namespace
		err := netns.Set(l.hub)
		if err == nil {
			socket, err = net.ListenPacket("udp", address+":53")
		}
		opened <- err
	}()
	l.must(<-opened)
	l.t.Cleanup(func() { socket.Close() })
	s := &nameServer{records: maps.Clone(records)}
	go s.serve(socket)
	return s
}

// set changes the response code, and replaces the given records.
func (s *nameServer) set(code int, records map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.code = code
	maps.Copy(s.records, records)
}

func (s *nameServer) serve(socket net.PacketConn) {
	for buffer := make([]byte, 1500); ; {
		n, from, err := socket.ReadFrom(buffer)
		if err != nil {
			return
		}
		if response := s.respond(buffer[:n]); response != nil {
			_, _ = socket.WriteTo(response, from) // the resolver retries
		}
	}
}

// respond returns the response to a query with one question, in the format of RFC 1035.
func (s *nameServer) respond(query []byte) []byte {
	const headerSize, typeA = 12, 1
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.code == dropQueries {
		return nil
	}
	var labels []string
	at := headerSize
	for ; query[at] != 0; at += 1 + int(query[at]) {
		labels = append(labels, string(query[at+1:][:query[at]]))
	}
	code, addresses := s.code, strings.Fields(s.records[strings.Join(labels, ".")])
	if code == answerQueries && len(addresses) == 0 {
		code = unknownName
	}
	if code != answerQueries || binary.BigEndian.Uint16(query[at+1:]) != typeA {
		addresses = nil
	}
	response := bytes.Clone(query[:at+5])
	copy(response[2:], []byte{0x85, 0x80 | byte(code), 0, 1, 0, byte(len(addresses)), 0, 0, 0, 0})
	for _, address := range addresses {
		response = append(response, 0xc0, headerSize, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4) // the question's name, class IN, no TTL
		response = append(response, netip.MustParseAddr(address).AsSlice()...)
	}
	return response
}
