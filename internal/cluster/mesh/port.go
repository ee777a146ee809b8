package mesh

import "incusd/api"

// portRounds is after how many rounds a UDP port is given up: enough for the peers to try each endpoint twice.
const portRounds = 6

// A portChoice returns to the former UDP port unless all members answer at a new one, or more than at the former. A member that only
// the mesh reaches would otherwise never learn that the administrator has undone the change.
type portChoice struct {
	// wanted is the configured port, and former the last configured one that has worked; 0 if there is none.
	wanted, former int
	usesFormer     bool
	// poorRounds counts the consecutive rounds without a reason to stay at the port in use.
	poorRounds int
	// here is the most members that have answered in one of those rounds. there is the same for the other port, if isComparable.
	here, there  int
	isComparable bool
	// hasWorked says that the port in use was the better one for a while.
	hasWorked bool
	// isPartial says that the wanted port is kept although some member has not answered there.
	isPartial bool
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

// observe records how many of the members have answered a round of probes, and reports whether the wanted port is confirmed. While
// nobody answers, the cause may be another one, so the two ports alternate.
func (c *portChoice) observe(answering, members int) (isConfirmed bool) {
	if c.fallback() == 0 {
		return answering > 0
	}
	// A neighbor on the LAN says nothing about the port that a router forwards, so a tie keeps the former port.
	isBetter := c.usesFormer && answering >= c.there || c.isComparable && answering > c.there
	if answering == members || answering > 0 && isBetter {
		c.poorRounds, c.here, c.hasWorked = 0, 0, true
		c.isPartial = !c.usesFormer && answering < members
		return !c.usesFormer && answering == members
	}
	c.poorRounds++
	c.here = max(c.here, answering)
	if c.poorRounds == portRounds {
		// Silence at both ports, or at one that has just worked, may be an outage, which says nothing about the port.
		isOutage := c.here == 0 && (c.there == 0 || c.hasWorked)
		*c = portChoice{wanted: c.wanted, former: c.former, usesFormer: !c.usesFormer, there: c.here, isComparable: !isOutage}
	}
	return false
}

// fallback returns the former port until the wanted one is confirmed, and then 0. The cluster state reserves only the wanted one.
func (c *portChoice) fallback() int {
	if c.former == c.wanted {
		return 0
	}
	return c.former
}

func (c *portChoice) problem() error {
	if c.isPartial {
		return api.Errorf(api.AddressUnreach, "Not every member has reached UDP port %d, and even fewer the former port %d", c.wanted, c.former).
			WithHint("start the members that are offline, and open the new port in the firewalls; "+
				"or set the member's key cluster.mesh_port=%d", c.former)
	}
	if !c.usesFormer {
		return nil
	}
	return api.Errorf(api.AddressUnreach, "Not every member has reached UDP port %d, so the mesh has returned to port %d", c.wanted, c.former).
		WithHint("open the new port in the firewalls, and restart the daemon while all members are online; "+
			"or set the member's key cluster.mesh_port=%d", c.former)
}

// portToUse returns the UDP port for the present layout. The caller holds the lock.
func (s *Service) portToUse() int {
	former := s.record.Port
	if s.record.Invitation != nil { // the port has worked in another cluster
		former = 0
	}
	return s.port.choose(s.layout.self.UDPPort(), former)
}

// judgePort records how many members have answered the probes that were sent from a port. The caller holds the lock.
func (s *Service) judgePort(port, answering, members int) {
	if port != s.device.Port || s.record.Invitation != nil {
		return
	}
	if s.port.observe(answering, members) && port == s.port.wanted {
		s.record.Port = port
	}
}
