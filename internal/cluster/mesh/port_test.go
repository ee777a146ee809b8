package mesh

import "testing"

const formerPort, wantedPort = 8443, 51820

// A portChange follows a change from formerPort to wantedPort, as the Service does.
type portChange struct {
	portChoice
	// worked is the Service's record, inUse the port of the last round, and moves the number of times that it has changed.
	worked, inUse, moves int
}

// beginPortChange returns a change before which so many members have answered.
func beginPortChange(before int) *portChange {
	c := &portChange{worked: formerPort, inUse: formerPort}
	c.choose(formerPort, formerPort)
	c.observe(before, before)
	return c
}

func (c *portChange) run(rounds, atFormer, atWanted, members int) {
	for range rounds {
		port := c.choose(wantedPort, c.worked)
		if port != c.inUse {
			c.moves++
		}
		c.inUse = port
		if c.observe(map[int]int{formerPort: atFormer, wantedPort: atWanted}[port], members) {
			c.worked = port
		}
	}
}

func TestThePortAtWhichMoreMembersAnswerIsKept(t *testing.T) {
	for name, test := range map[string]struct{ before, atFormer, atWanted, want, moves int }{
		"all answer":                {3, 3, 3, wantedPort, 1},
		"the router lacks the port": {3, 3, 1, formerPort, 2},
		"a member is offline":       {2, 2, 2, formerPort, 2},
		"the former port is closed": {2, 1, 2, wantedPort, 3},
		"and was so before":         {1, 1, 2, wantedPort, 3},
		"and has no neighbor":       {0, 0, 1, wantedPort, 3},
	} {
		c := beginPortChange(test.before)
		c.run(1000, test.atFormer, test.atWanted, 3)
		if c.inUse != test.want || c.worked != test.want || c.moves != test.moves || (c.problem() == nil) != (test.want == wantedPort) {
			t.Errorf("%s: %+v; the problem is %v", name, c, c.problem())
		}
		if c.choose(51821, c.worked) != 51821 || c.problem() != nil {
			t.Errorf("%s: another port is not tried at once", name)
		}
	}
}

func TestNoOutageLeavesTheMeshAtAPortThatOnlyTheLANReaches(t *testing.T) {
	for _, open := range []struct{ port, atFormer, atWanted int }{{formerPort, 2, 1}, {wantedPort, 1, 2}} {
		for _, members := range []int{2, 3} { // the third is offline
			for duringOutage := range 2 { // the neighbor may still answer
				for start := range 4 * portRounds {
					for length := range 8 * portRounds {
						c := beginPortChange(2)
						c.run(start, open.atFormer, open.atWanted, members)
						c.run(length, duringOutage, duringOutage, members)
						c.run(length+5*portRounds, open.atFormer, open.atWanted, members)
						settled := c.moves
						c.run(100, open.atFormer, open.atWanted, members)
						if c.inUse != open.port || c.moves != settled {
							t.Fatalf("port %d is open; %d of %d answer for %d rounds from round %d: %+v", open.port, duringOutage, members, length, start, c)
						}
					}
				}
			}
		}
	}
}

func TestAMemberThatFailsAfterAFallbackCausesNoSwitch(t *testing.T) {
	c := beginPortChange(3)
	c.run(20, 3, 1, 3)
	c.run(100, 2, 1, 3)
	c.run(100, 3, 1, 3)
	if c.moves != 2 {
		t.Errorf("%+v", c)
	}
}

func TestAMemberThatFailsDuringAChangeCausesFewSwitches(t *testing.T) {
	c := beginPortChange(3)
	c.run(3000, 1, 2, 3)
	if c.moves > 20 || c.inUse != wantedPort || c.problem() == nil {
		t.Errorf("%+v", c)
	}
	c.run(2, 1, 2, 2) // it is removed
	if c.worked != wantedPort || c.problem() != nil {
		t.Errorf("%+v", c)
	}
}

func TestTheWantedPortIsTriedOnceMoreWhenAllMembersAnswer(t *testing.T) {
	for name, test := range map[string]struct{ members, atWanted, want, moves int }{
		"the member returns":   {3, 3, wantedPort, 3},
		"it is removed":        {2, 2, wantedPort, 3},
		"the port is not open": {3, 2, formerPort, 4},
	} {
		c := beginPortChange(2)
		c.run(100, 2, 2, 3)
		c.run(1000, test.members, test.atWanted, test.members)
		if c.worked != test.want || c.moves != test.moves {
			t.Errorf("%s: %+v", name, c)
		}
	}
}

func TestARestartDuringAnOutageConfirmsNoPortThatOnlyTheLANReaches(t *testing.T) {
	run := func(s *Service, rounds, atFormer, atWanted int) {
		for range rounds {
			s.device.Port = s.portToUse()
			s.judgePort(s.device.Port, map[int]int{formerPort: atFormer, wantedPort: atWanted}[s.device.Port], 2)
		}
	}
	first := New(Config{})
	first.record.Port, first.layout.self.Port = formerPort, wantedPort
	run(first, 3*portRounds, 2, 1)
	second := New(Config{})
	second.record, second.layout = first.record, first.layout
	run(second, 2*portRounds, 0, 0)
	run(second, portRounds, 1, 1)
	run(second, 10*portRounds, 2, 1)
	if second.record.Port != formerPort || second.portToUse() != formerPort {
		t.Errorf("%+v", second.port)
	}
}
