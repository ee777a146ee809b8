package network

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net"
	"strings"
)

const defaultMACPattern = "10:66:6a:xx:xx:xx"

// DeriveMAC returns a unicast MAC address in which each x of pattern is replaced by a digit derived from seed. An empty
// or invalid pattern stands for the default one.
func DeriveMAC(pattern, seed string) net.HardwareAddr {
	text := strings.ToLower(cmp.Or(pattern, defaultMACPattern))
	for _, digit := range fmt.Sprintf("%x", sha256.Sum256([]byte(seed))) {
		text = strings.Replace(text, "x", string(digit), 1)
	}
	mac, err := net.ParseMAC(text)
	if err != nil {
		return DeriveMAC(defaultMACPattern, seed)
	}
	mac[0] &^= 1 // the kernel rejects a multicast address
	return mac
}

// hardwareAddress returns the MAC address of a bridge. The default derives from the network's ID, so that it is the same
// after every start. An overlay ignores the pattern, which its members could read at different times.
func (m *Manager) hardwareAddress(n Network) net.HardwareAddr {
	if given, err := net.ParseMAC(n.Config["bridge.hwaddr"]); err == nil {
		return given
	}
	var pattern string
	if m.cfg.MACPattern != nil && !isOverlay(n) {
		pattern = m.cfg.MACPattern(n.Project)
	}
	return DeriveMAC(pattern, n.ID)
}
