package membership

import (
	"slices"

	"incusd/internal/base/collect"
)

// A StepKind is a kind of change of Raft's configuration.
type StepKind int

// Kinds of steps.
const (
	// StepAdd makes a member a non-voter.
	StepAdd StepKind = iota + 1
	// StepPromote makes a member a voter, and StepDemote a non-voter.
	StepPromote
	StepDemote
	// StepRemove removes a server that is not a member.
	StepRemove
	// StepTransfer hands leadership to another voter. The next leader can then demote this one: a leader never demotes
	// itself.
	StepTransfer
)

func (k StepKind) String() string {
	switch k {
	case StepAdd:
		return "add"
	case StepPromote:
		return "promote"
	case StepDemote:
		return "demote"
	case StepRemove:
		return "remove"
	case StepTransfer:
		return "transfer leadership"
	}
	return "none"
}

// A Step is one change of Raft's configuration, for one server.
type Step struct {
	Kind StepKind
	ID   string
}

// A Seat is a server or member as nextStep sees it.
type Seat struct {
	ID     string
	Number int
	// Known is true for a server with a member row, active or joining, that is not fenced. Raft's configuration must
	// lose all other servers.
	Known bool
	// Joining members are added by Ready, when they listen, and not by nextStep.
	Joining bool
	// InRaft and Voter say what Raft's configuration has.
	InRaft, Voter bool
	// Wanted is true for members that should have a vote.
	Wanted bool
	Leader bool
	Online bool
	Ready  bool
	// Yields is true for members that should not lead while another member can: those that are evacuated, stopping or
	// leaving.
	Yields bool
	// Witness is true for a witness, which leads only while no steady host can.
	Witness bool
}

// reluctance orders the seats as leaders: the lowest is preferred.
func (s Seat) reluctance() int {
	switch {
	case s.Yields:
		return 2
	case s.Witness:
		return 1
	}
	return 0
}

// tally is what nextStep counts. Each list is in the order of the members' numbers.
type tally struct {
	voters, wanted int
	// ready is how many voters answer currently. A voter that has just died still counts as online, but nextStep
	// must not rely on it.
	ready int
	// promote has the members that should have a vote, have none yet, and are ready for it.
	promote []Seat
	// gone and spare have the voters that should lose their vote. Those in gone are offline or no members at all.
	gone, spare []Seat
	// leaving is set when the leader should lose its vote.
	leaving bool
}

// answers reports whether the server can confirm the next entry.
func (s Seat) answers() bool { return s.Leader || s.Known && s.Online && s.Ready }

func count(seats []Seat) tally {
	var t tally
	for _, s := range seats {
		if s.Wanted {
			t.wanted++
		}
		if s.Voter {
			t.voters++
			if s.answers() {
				t.ready++
			}
		}
		switch {
		case s.Wanted && s.InRaft && !s.Voter && s.Ready && s.Online:
			t.promote = append(t.promote, s)
		case s.Wanted || !s.Voter:
		case s.Leader:
			t.leaving = true
		case s.Known && s.Online:
			t.spare = append(t.spare, s)
		default:
			t.gone = append(t.gone, s)
		}
	}
	return t
}

// surplus is how many votes must be taken away.
func (t tally) surplus() int {
	n := len(t.gone) + len(t.spare)
	if t.leaving {
		n++
	}
	return n
}

// nextStep returns the change that brings Raft's configuration closer to the wanted one; false if there is none to
// make currently. seats are in the order of the members' numbers, and say who is online and ready at this
// moment.
//
// After each step a majority of the voters answers. The number of voters is even only between two steps, and nextStep
// begins such a pair only when the second step can be made too: with two of three wanted voters in place, the loss of
// either would stop the cluster.
//
// A dead voter loses its vote before its successor is promoted, because then the failure of the successor does no
// harm. A living voter loses its vote only after that.
func nextStep(seats []Seat) (Step, bool) {
	for _, s := range seats {
		switch {
		case !s.Known && s.InRaft && !s.Voter:
			return Step{StepRemove, s.ID}, true
		case s.Known && !s.Joining && !s.InRaft:
			return Step{StepAdd, s.ID}, true
		}
	}
	t := count(seats)
	if step, ok := t.replaceGone(); ok {
		return step, true
	}
	if step, ok := t.grow(); ok {
		return step, true
	}
	if step, ok := t.shrink(seats); ok {
		return step, true
	}
	return stepAside(seats)
}

// stepAside hands leadership to a less reluctant member. The leader may keep its vote.
func stepAside(seats []Seat) (Step, bool) { return transferTo(successorsOf(seats, false)) }

// nextLeaders returns the IDs of the voters that may replace the leader in a StepTransfer, the preferred one first.
func nextLeaders(seats []Seat) []string { return successorsOf(seats, count(seats).leaving) }

// successorsOf returns the IDs of the voters that have the log and keep their vote, the least reluctant first. Unless the leader
// must leave, they are less reluctant than the leader, so that none of them hands leadership back.
func successorsOf(seats []Seat, leaving bool) []string {
	leader := slices.IndexFunc(seats, func(s Seat) bool { return s.Leader })
	able := collect.Filter(seats, func(s Seat) bool {
		better := leaving || leader >= 0 && s.reluctance() < seats[leader].reluctance()
		return better && s.Wanted && s.Voter && s.Ready && s.Online && !s.Leader
	})
	slices.SortStableFunc(able, func(a, b Seat) int { return a.reluctance() - b.reluctance() })
	return collect.Map(able, func(s Seat) string { return s.ID })
}

func transferTo(successors []string) (Step, bool) {
	if len(successors) == 0 {
		return Step{}, false
	}
	return Step{StepTransfer, successors[0]}, true
}

// replaceGone demotes a dead voter whose successor is ready.
func (t tally) replaceGone() (Step, bool) {
	if t.voters%2 == 0 || len(t.gone) == 0 || len(t.promote) == 0 || !majority(t.ready, t.voters-1) {
		return Step{}, false
	}
	return drop(t.gone[0]), true
}

func (t tally) grow() (Step, bool) {
	if len(t.promote) == 0 || !majority(t.ready+1, t.voters+1) {
		return Step{}, false
	}
	another := len(t.promote) > 1 || t.surplus() > 0 && t.voters+1 > t.wanted
	if t.voters%2 == 1 && !another {
		return Step{}, false // the number of voters would stay even
	}
	return Step{StepPromote, t.promote[0].ID}, true
}

// shrink demotes voters while there are too many: unresponsive ones first, the leader last.
func (t tally) shrink(seats []Seat) (Step, bool) {
	if t.voters <= t.wanted {
		return Step{}, false
	}
	surplus := slices.Concat(t.gone, t.spare)
	silent := slices.IndexFunc(surplus, func(s Seat) bool { return !s.answers() })
	if silent >= 0 && majority(t.ready, t.voters-1) {
		return drop(surplus[silent]), true
	}
	if !majority(t.ready-1, t.voters-1) {
		return Step{}, false
	}
	if len(t.spare) > 0 {
		return drop(t.spare[len(t.spare)-1]), true
	}
	if !t.leaving {
		return Step{}, false
	}
	return transferTo(successorsOf(seats, true))
}

// drop demotes a member. It removes a server that is not a member from the configuration altogether.
func drop(s Seat) Step {
	if s.Known {
		return Step{StepDemote, s.ID}
	}
	return Step{StepRemove, s.ID}
}

func majority(online, voters int) bool { return online > voters/2 }
