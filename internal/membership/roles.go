package membership

import (
	"cmp"
	"slices"

	"incusd/internal/state"
)

// A Candidate is an active member as the roles planner sees it.
type Candidate struct {
	ID string
	// Number gives the order in which the members joined.
	Number int
	// Domain is the failure domain.
	Domain string
	// Role is the role that the state has currently: state.RoleVoter, RoleStandby or RoleSpare.
	Role string
	// Voter is true while the member has a vote in Raft. Raft's configuration follows Role.
	Voter  bool
	Leader bool
	Online bool
	// Ready is true for members that answer currently and have the log: they may get a role.
	Ready bool
	// Client is true for members with the role database-client. They get no database role.
	Client bool
	// Evacuated members (or members on the way there) and Stopping ones give their role away, but a vote only to a
	// member that is ready for it.
	Evacuated, Stopping bool
	// Leaving members are being removed. They do not count for the targets, and have a role only while no other
	// member can take it.
	Leaving bool
	// Fenced members were excluded by a recovery. The planner gives them no role.
	Fenced bool
	// Witness members vote like any other, but are the last choice as the leader and as the only voter.
	Witness bool
}

// able reports whether the member counts for the target of voters.
func (m Candidate) able() bool { return !m.Client && !m.Leaving && !m.Fenced }

// yields reports whether the member gives its role to any member that can take it.
func (m Candidate) yields() bool { return m.Evacuated || m.Stopping }

// steady reports whether the member is one of those that should have the roles.
func (m Candidate) steady() bool { return m.able() && !m.yields() }

// holds reports whether the member has a vote, or is on its way to one.
func (m Candidate) holds() bool { return m.Voter || m.Role == state.RoleVoter }

// Targets says how many members should hold each role.
type Targets struct {
	Voters, Standby int
}

// Plan returns the changes that bring the members' roles to what is wanted, in the order of the members' numbers. It
// returns none if all is well, and none when it is called again after its changes.
//
// The number of voters is odd: an even number needs one more member to survive, but bears no more failures. So two
// members are one voter and one stand-by. There are never fewer voters than the targets and the online members allow.
//
// A role goes to an online member that has the log. Plan prefers a member from the failure domain of a lost holder,
// then from the domain with the fewest holders, then a stand-by, then the lower number. A member keeps its role while
// it is online. A holder that is offline, evacuated or stopping yields when another member can take its place.
func Plan(members []Candidate, want Targets) []state.RoleChange {
	members = inOrder(members)
	roles := wantedRoles(members, want)
	var changes []state.RoleChange
	for _, m := range members {
		if role := roles[m.ID]; role != m.Role {
			changes = append(changes, state.RoleChange{ID: m.ID, Role: role})
		}
	}
	return changes
}

// wantedRoles returns the role that each member should have, by ID. members are in the order of inOrder.
func wantedRoles(members []Candidate, want Targets) map[string]string {
	voters := chooseVoters(members, want.Voters)
	standby := chooseStandby(members, voters, want.Standby)
	roles := make(map[string]string, len(members))
	for _, m := range members {
		switch {
		case voters.has(m.ID):
			roles[m.ID] = state.RoleVoter
		case standby.has(m.ID):
			roles[m.ID] = state.RoleStandby
		default:
			roles[m.ID] = state.RoleSpare
		}
	}
	return roles
}

// inOrder returns a copy of members, sorted by number. It also corrects two flags: only online members are ready, and
// the leader, which is asking, is both.
func inOrder(members []Candidate) []Candidate {
	members = slices.Clone(members)
	for i := range members {
		m := &members[i]
		m.Online = m.Online || m.Leader
		m.Ready = m.Leader || m.Ready && m.Online
	}
	slices.SortFunc(members, func(a, b Candidate) int { return cmp.Compare(a.Number, b.Number) })
	return members
}

// voterTarget is the odd number of voters that these members allow, limit at most (but at least 1).
func voterTarget(members []Candidate, limit int) int {
	able := 0
	for _, m := range members {
		if m.able() {
			able++
		}
	}
	n := min(limit, able)
	if n%2 == 0 {
		n--
	}
	return max(n, 1)
}

// chooseVoters fills the seats from the best class of members to the worst.
func chooseVoters(members []Candidate, limit int) picks {
	target := voterTarget(members, limit)
	// The only voter leads, so a witness yields that seat, as an evacuated member does, to a host that is ready for it.
	if target == 1 && slices.ContainsFunc(members, func(m Candidate) bool { return !m.Witness && m.steady() && m.Ready }) {
		members = slices.Clone(members)
		for i := range members {
			members[i].Evacuated = members[i].Evacuated || members[i].Witness
		}
	}
	wanted := func(m Candidate) bool { return m.Role == state.RoleVoter }
	var chosen picks
	for _, class := range []func(Candidate) bool{
		func(m Candidate) bool { return m.steady() && m.Leader },
		func(m Candidate) bool { return m.steady() && wanted(m) && m.Voter && m.Online },
		func(m Candidate) bool { return m.steady() && wanted(m) && m.Ready }, // being promoted
		func(m Candidate) bool { return m.steady() && m.Voter && m.Online },  // being demoted; it can stay
	} {
		chosen.fill(members, nil, class, target)
	}
	lost := domains(members, func(m Candidate) bool { return m.holds() && !m.Fenced && !chosen.has(m.ID) })
	chosen.fill(members, lost, func(m Candidate) bool { return m.steady() && m.Ready }, target) // the new ones
	for _, class := range []func(Candidate) bool{
		func(m Candidate) bool { return m.steady() && wanted(m) && m.Online },              // online, but slow on the way to a vote
		func(m Candidate) bool { return m.able() && m.Leader },                             // no other member can take its place
		func(m Candidate) bool { return m.able() && wanted(m) && m.Voter && m.Online },     // as above
		func(m Candidate) bool { return m.able() && m.Voter && m.Online },                  // as above, being demoted
		func(m Candidate) bool { return m.able() && !m.Stopping && wanted(m) && m.Ready },  // evacuated, but better than no voter
		func(m Candidate) bool { return m.able() && !m.Stopping && m.Ready },               // as above, without a vote so far
		func(m Candidate) bool { return m.able() && !m.Stopping && wanted(m) && m.Online }, // as above, and slow
	} {
		chosen.fill(members, nil, class, target)
	}
	if !chosen.anyOnlineVoterOrReady() {
		// A client with a vote is better than a cluster without any voter.
		chosen.fill(members, nil, func(m Candidate) bool { return m.Leader }, target)
	}
	chosen.fill(members, nil, func(m Candidate) bool { return m.able() && wanted(m) && m.Voter }, target)
	chosen.fill(members, nil, func(m Candidate) bool { return m.able() && m.Voter }, target)
	chosen.keepMajority()
	chosen.makeOdd()
	return chosen
}

// chooseStandby chooses the stand-bys in the same way, among the members that are not voters.
func chooseStandby(members []Candidate, voters picks, limit int) picks {
	rest := slices.DeleteFunc(slices.Clone(members), func(m Candidate) bool { return !m.steady() || voters.has(m.ID) })
	holder := func(m Candidate) bool { return m.Role == state.RoleStandby }
	var chosen picks
	chosen.fill(rest, nil, func(m Candidate) bool { return holder(m) && m.Online }, limit)
	lost := domains(members, func(m Candidate) bool { return holder(m) && !m.Fenced && !voters.has(m.ID) && !chosen.has(m.ID) })
	chosen.fill(rest, lost, func(m Candidate) bool { return m.Ready }, limit)
	chosen.fill(rest, nil, holder, limit)
	return chosen
}

// domains counts the members of a class in each failure domain.
func domains(members []Candidate, class func(Candidate) bool) map[string]int {
	out := make(map[string]int)
	for _, m := range members {
		if class(m) {
			out[m.Domain]++
		}
	}
	return out
}

// picks are the members chosen for a role, best first.
type picks []Candidate

func (p picks) has(id string) bool {
	return slices.ContainsFunc(p, func(m Candidate) bool { return m.ID == id })
}

func (p picks) anyOnlineVoterOrReady() bool {
	return slices.ContainsFunc(p, func(m Candidate) bool { return m.Online && (m.Voter || m.Ready) })
}

// holders counts the online members in p that are in that failure domain.
func (p picks) holders(domain string) int {
	n := 0
	for _, m := range p {
		if m.Online && m.Domain == domain {
			n++
		}
	}
	return n
}

// fill adds members of a class, the best one at each turn, until p has limit members. members are in the order of
// their numbers. lost counts, for each failure domain, the lost holders that are not replaced yet; fill counts it
// down.
func (p *picks) fill(members []Candidate, lost map[string]int, class func(Candidate) bool, limit int) {
	for len(*p) < limit {
		best := -1
		for i, m := range members {
			if !class(m) || p.has(m.ID) {
				continue
			}
			if best < 0 || p.better(m, members[best], lost) {
				best = i
			}
		}
		if best < 0 {
			return
		}
		*p = append(*p, members[best])
		if lost != nil {
			lost[members[best].Domain]--
		}
	}
}

// better reports whether a is a better choice than b, although a has the higher number.
func (p picks) better(a, b Candidate, lost map[string]int) bool {
	if la, lb := lost[a.Domain] > 0, lost[b.Domain] > 0; la != lb {
		return la
	}
	if ha, hb := p.holders(a.Domain), p.holders(b.Domain); ha != hb {
		return ha < hb
	}
	return a.Role == state.RoleStandby && b.Role == state.RoleSpare
}

// keepMajority drops offline members until most of p is online. There are too many offline members only when the
// online voters are clients, which should not vote.
func (p *picks) keepMajority() {
	for {
		offline := 0
		for _, m := range *p {
			if !m.Online {
				offline++
			}
		}
		if offline == 0 || majority(len(*p)-offline, len(*p)) {
			return
		}
		i := p.lastIndex(func(m Candidate) bool { return !m.Online })
		*p = slices.Delete(*p, i, i+1)
	}
}

// makeOdd drops one member if p has an even number of them: an offline one, else one that yields, else one that has
// no vote yet, else the one that was chosen last.
func (p *picks) makeOdd() {
	if len(*p) == 0 || len(*p)%2 == 1 {
		return
	}
	drop := len(*p) - 1
	if i := p.lastIndex(func(m Candidate) bool { return !m.Online }); i >= 0 {
		drop = i
	} else if i := p.lastIndex(Candidate.yields); i >= 0 {
		drop = i
	} else if i := p.lastIndex(func(m Candidate) bool { return !m.Voter }); i >= 0 {
		drop = i
	}
	*p = slices.Delete(*p, drop, drop+1)
}

func (p picks) lastIndex(match func(Candidate) bool) int {
	for i, m := range slices.Backward(p) {
		if match(m) {
			return i
		}
	}
	return -1
}
