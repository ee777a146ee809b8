package mesh

import (
	"net/netip"
	"slices"

	"incusd/api"
	"incusd/internal/collect"
)

// portRounds is after how many rounds without an answer a new UDP port is given up: enough for the peers to try each endpoint twice.
const portRounds = 6

// A portChoice returns to the former UDP port if a member that has answered there is silent at a new one. A member that only
// the mesh reaches would otherwise never learn that the administrator has undone the change.
type portChoice struct {
	// wanted is the configured port, and former the last configured one at which a member has answered; 0 if there is none.
	wanted, former int
	usesFormer     bool
	silentRounds   int
}

// choose returns the port to listen on.
func (c *portChoice) choose(wanted, former int) int {
	if wanted != c.wanted || former != c.former {
		*c = portChoice{wanted: wanted, former: former}
	}
	if c.usesFormer {
		return former
	}
	return wanted
}

// observe records a round of probes. While nobody answers, the cause may be another one, so the two ports alternate.
func (c *portChoice) observe(answered bool) {
	if answered || c.former == 0 || c.former == c.wanted {
		c.silentRounds = 0
		return
	}
	c.silentRounds++
	if c.silentRounds%portRounds == 0 {
		c.usesFormer = !c.usesFormer
	}
}

func (c *portChoice) problem() error {
	if !c.usesFormer {
		return nil
	}
	return api.Errorf(api.AddressUnreach, "Not every member has reached UDP port %d, so the mesh has returned to port %d", c.wanted, c.former).
		WithHint("open the new port in the firewalls, and restart the daemon; or set the member's key cluster.mesh_port=%d", c.former)
}

// portToUse returns the UDP port for the present layout. The caller holds the lock.
func (s *Service) portToUse() int {
	former := s.record.Port
	if s.record.Invitation != nil { // the port has worked in another cluster
		former = 0
	}
	return s.port.choose(s.layout.self.UDPPort(), former)
}

// judgePort records which members have answered the probes that were sent from a port. The caller holds the lock.
func (s *Service) judgePort(port int, members, answering []netip.Addr) {
	if port != s.device.Port || s.record.Invitation != nil {
		return
	}
	if port == s.record.Port && !s.port.usesFormer {
		s.reached = answering
	}
	// A neighbor on the LAN says nothing about the port that a router forwards.
	expected := collect.Filter(s.reached, func(a netip.Addr) bool { return slices.Contains(members, a) })
	lacksOne := port != s.record.Port && slices.ContainsFunc(expected, func(a netip.Addr) bool { return !slices.Contains(answering, a) })
	answered := len(answering) > 0 && !lacksOne
	s.port.observe(answered)
	if answered && port == s.port.wanted {
		s.record.Port = port
	}
}
