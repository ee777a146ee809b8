// Package proxyaddr parses the options "listen" and "connect" of a proxy device. Commands of the replicated state call the
// parser, so a change of what it accepts needs a state.Feature.
package proxyaddr

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
)

// maxPath is the longest name of a Unix socket, in bytes.
const maxPath = 107

// An Address is one side of a proxy device.
type Address struct {
	// Network is tcp, udp or unix.
	Network string     `json:"network"`
	IP      netip.Addr `json:"ip,omitzero"`
	Ports   api.Ports  `json:"ports,omitempty"`
	// Path names a Unix socket. That of an abstract socket begins with "@".
	Path string `json:"path,omitempty"`
}

// Parse parses an address such as tcp:10.0.0.1:80,90-99 or unix:/run/x. An empty host means 0.0.0.0.
func Parse(text string) (Address, error) {
	network, rest, _ := strings.Cut(text, ":")
	switch {
	case !slices.Contains([]string{"tcp", "udp", "unix"}, network):
		return Address{}, fmt.Errorf("Unknown protocol type %q: expected tcp, udp or unix", network)
	case rest == "":
		return Address{}, errors.New("Missing address")
	case network == "unix" && (len(rest) > maxPath || rest == "@" || strings.ContainsRune(rest, 0)):
		return Address{}, fmt.Errorf("Invalid socket name %q: expected 1 to %d bytes", rest, maxPath)
	case network == "unix":
		return Address{Network: network, Path: rest}, nil
	}
	host, ports, err := net.SplitHostPort(rest)
	if err != nil {
		return Address{}, fmt.Errorf("Invalid value %q: expected %s:ADDRESS:PORT", text, network)
	}
	a := Address{Network: network, IP: netip.IPv4Unspecified()}
	if host != "" {
		if a.IP, err = netip.ParseAddr(host); err != nil {
			return Address{}, fmt.Errorf("Not an IP address %q", host)
		}
		a.IP = a.IP.Unmap()
	}
	a.Ports, err = api.ParsePorts(ports)
	return a, err
}

// IsFile reports whether the address is a socket in the file system.
func (a Address) IsFile() bool { return a.Path != "" && a.Path[0] != '@' }

// Endpoints returns the address of each port in the syntax of package net.
func (a Address) Endpoints() []string {
	if a.Network == "unix" {
		return []string{a.Path}
	}
	var all []string
	for port := range a.Ports.All() {
		all = append(all, netip.AddrPortFrom(a.IP, port).String())
	}
	return all
}
