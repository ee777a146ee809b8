package mesh

import "incusd/api"

const (
	// portRounds is after how many rounds a UDP port is given up: enough for the peers to try each endpoint twice.
	portRounds = 6
	// maxPortBackoff is how often the stay at the better port doubles, while the other one is tried again and again.
	maxPortBackoff = 8
)

// A portChoice returns to the former UDP port unless all members answer at a new one, or more than at the former. A member that only
// the mesh reaches would otherwise never learn that the administrator has undone the change.
//
// An outage makes a port look worse than it is, and never better. So each port counts with its best round, and the comparison holds
// only once a port has reached as many members as answered before the change.
type portChoice struct {
	// wanted is the configured port, and former the last configured one that has worked; 0 if there is none.
	wanted, former int
	// before is how many members have answered before the change. atWanted and atFormer are the most in any round since.
	before, atWanted, atFormer int
	// switches counts the changes of the port in use, which is the former one if the number is odd.
	switches int
	// backoff is how often the stay at the better port has doubled.
	backoff int
	// rounds counts the rounds at the port in use, and poorRounds the latest of those with a reason to leave it.
	rounds, poorRounds int
	// lackedMember says that a member was silent at both ports. The wanted one is tried again when all answer.
	lackedMember bool
}

func (c *portChoice) usesFormer() bool { return c.switches%2 == 1 }

// choose returns the port to listen on.
func (c *portChoice) choose(wanted, former int) int {
	if wanted != c.wanted || former != c.former {
		c.begin(wanted, former)
	}
	if c.usesFormer() {
		return former
	}
	return wanted
}

func (c *portChoice) begin(wanted, former int) {
	*c = portChoice{wanted: wanted, former: former, before: c.mostAnswering()}
}

func (c *portChoice) mostAnswering() int { return max(c.before, c.atWanted, c.atFormer) }

// observe records how many of the members have answered a round of probes, and reports whether the wanted port is confirmed.
func (c *portChoice) observe(answering, members int) (isConfirmed bool) {
	if c.fallback() == 0 {
		c.before = answering
		return answering > 0
	}
	c.before = min(c.before, members)
	c.rounds++
	if c.usesFormer() {
		c.observeFormer(answering, members)
		return false
	}
	c.atWanted = max(c.atWanted, answering)
	// A neighbor on the LAN says nothing about the port that a router forwards, so a tie keeps the former port.
	if answering == members || c.switches > 0 && answering > c.atFormer && answering >= c.before {
		return true
	}
	c.countPoorRound(answering > 0 && c.atWanted > c.atFormer)
	return false
}

func (c *portChoice) observeFormer(answering, members int) {
	c.atFormer = max(c.atFormer, answering)
	if c.rounds == portRounds {
		c.lackedMember = c.atFormer < members && c.atFormer >= c.before
	}
	switch {
	case c.lackedMember && answering == members:
		c.poorRounds++
		if c.poorRounds >= portRounds { // by now the member that has returned knows the wanted port
			c.begin(c.wanted, c.former)
		}
	case answering == 0 || c.atFormer < max(c.before, c.atWanted):
		c.countPoorRound(answering > 0 && c.atFormer >= c.atWanted)
	default:
		c.poorRounds = 0
	}
}

// countPoorRound switches to the other port after enough poor rounds. A switch may interrupt the links that work, so each visit to
// the better port is longer than the previous one.
func (c *portChoice) countPoorRound(isBetter bool) {
	limit := portRounds
	if isBetter {
		limit <<= c.backoff
	}
	c.poorRounds++
	if c.poorRounds < limit {
		return
	}
	if isBetter {
		c.backoff = min(c.backoff+1, maxPortBackoff)
	}
	c.switches++
	c.rounds, c.poorRounds, c.lackedMember = 0, 0, false
}

// fallback returns the former port until the wanted one is confirmed, and then 0. The cluster state reserves only the wanted one.
func (c *portChoice) fallback() int {
	if c.former == c.wanted {
		return 0
	}
	return c.former
}

func (c *portChoice) problem() error {
	switch {
	case c.switches == 0:
		return nil
	case !c.usesFormer():
		return api.Errorf(api.AddressUnreach, "Not every member has reached UDP port %d, nor the former port %d", c.wanted, c.former).
			WithHint("open the new port in the firewalls, and start or remove the members that are offline")
	}
	return api.Errorf(api.AddressUnreach, "Not every member has reached UDP port %d, so the mesh has returned to port %d", c.wanted, c.former).
		WithHint("open the new port in the firewalls, start the members that are down, and restart the daemon; "+
			"or, if the former port is still open, set the member's key cluster.mesh_port=%d", c.former)
}

// portToUse returns the UDP port for the present layout. The caller holds the lock.
func (s *Service) portToUse() int {
	former := s.record.Port
	if s.record.Invitation != nil { // the port has worked in another cluster
		former = 0
	}
	if s.port == (portChoice{}) {
		s.port.before = s.record.Answering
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
	s.record.Answering = 0
	if s.port.fallback() != 0 {
		s.record.Answering = s.port.mostAnswering()
	}
}
