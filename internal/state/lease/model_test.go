//go:build !race

package lease

import (
	"hash/maphash"
	"slices"
	"strings"
	"testing"
	"time"
)

// The model explores every interleaving of one owner, its possible holders and an administrator. Proposals and answers
// are delayed for any time or lost, each member sees any Row that has ever existed, and each may restart at any moment.
const (
	tick   = 6 * time.Second
	maxSeq = 5
	// now is the present on all clocks. A tick moves the stored times back instead, which keeps the state space finite.
	now = 15 * time.Second
	// The lease of short lasts for one tick, and that of long for two.
	short, long = MinTimeout, Timeout(15)
)

// A scope bounds a search. One with several holders and several timeouts would take minutes.
type scope struct {
	// changes is at most maxSeq. The first Row is armed, so 5 allows three claims.
	changes uint8
	holders int
	// timeouts has the values between which the administrator switches at any moment. The first Row has the first.
	timeouts []Timeout
}

var (
	twoHolders  = scope{changes: maxSeq, holders: 2, timeouts: []Timeout{DefaultTimeout}}
	twoTimeouts = scope{changes: 4, holders: 1, timeouts: []Timeout{long, short}}
	// These are parts of the scopes above, in which a weakening is found sooner.
	oneHolder = scope{changes: maxSeq, holders: 1, timeouts: twoHolders.timeouts}
	oneClaim  = scope{changes: 2, holders: 1, timeouts: twoTimeouts.timeouts}
)

// A weakening removes one of the protocol's precautions.
type weakening struct {
	countFromAnswer, staleRead, claimInMemory, claimsWithoutIDs, replaceHolderWhileArmed, armBeforeSaving bool
	// These concern a change of the timeout.
	shortenByAnyone, shortenBeforeSaving, keepDeadline, inheritAnyDeadline, forgetShorten, extendBeforeCommit bool
}

type model struct {
	scope
	weakening
}

type phase uint8

const (
	idle phase = iota
	asked
	promised
	read
)

type world struct {
	// rows has every Row so far; the current one is rows[seq].
	rows  [maxSeq + 2]compactRow
	seq   uint8
	owner Owner
	// saved is the oldest record that the owner may have after a reboot. It reaches the later ones by observing again.
	saved   OwnerRecord
	holders [2]Holder
	// proposed has the commands in flight for the current Row, by index in commands. Those for older Rows are rejected anyway.
	proposed [len(commands)]bool
	// lateTakeOver is a takeover for an older Row, which only matters if claims have no IDs.
	lateTakeOver bool
	renewal      Renewal
	phase        phase
	answer       compactRow
}

var (
	commands = [...]Command{
		{Verb: TakeOver}, {Verb: Claim}, {Verb: Cancel}, {Verb: Arm}, {Verb: Arm, Timeout: short}, {Verb: Arm, Timeout: long},
		{Verb: Shorten, Timeout: short}, {Verb: Shorten, Timeout: long},
	}
	members = []string{"a", "b", "c"}
)

type compactRow struct {
	seq, owner, holder, timeout uint8
	armed, claimed              bool
}

func compact(r Row) compactRow {
	owner, holder := slices.Index(members, r.Owner), slices.Index(members, r.Holder)
	return compactRow{uint8(r.Seq), uint8(owner), uint8(holder), uint8(r.Timeout), r.Armed, r.Claimed}
}

func (c compactRow) row() Row {
	return Row{uint64(c.seq), members[c.owner], members[c.holder], c.armed, c.claimed, Timeout(c.timeout)}
}

func (w *world) row() Row { return w.rows[w.seq].row() }

func (w *world) takenOver() bool { return w.row().Owner != w.owner.Member }

func (w *world) commit(r Row, m model) {
	w.lateTakeOver = m.claimsWithoutIDs && (w.lateTakeOver || w.proposed[slices.Index(commands[:], Command{Verb: TakeOver})])
	w.seq++
	w.rows[w.seq], w.proposed = compact(r), [len(commands)]bool{}
}

func (w *world) propose(c Command, ok bool) {
	if ok && c.Seq == uint64(w.seq) {
		w.proposed[slices.Index(commands[:], Command{Verb: c.Verb, Timeout: c.Timeout})] = true
	}
}

// successors calls try with each possible next step.
func (w world) successors(m model, try func(name string, step func(w *world))) {
	try("time passes", func(w *world) {
		w.owner.Deadline = max(w.owner.Deadline-tick, 0)
		if w.owner.Deadline <= now {
			w.owner.Deadline = 0
		}
		w.renewal.Begun = max(w.renewal.Begun-tick, 0)
		for i := range w.holders {
			if h := &w.holders[i]; h.waiting {
				h.until = max(h.until-tick, now)
			}
		}
	})
	w.storeSteps(m, try)
	w.ownerSteps(m, try)
	for i := range m.holders {
		try("a holder restarts", func(w *world) {
			h := &w.holders[i]
			if *h = (Holder{Member: h.Member, Claim: h.Claim}); m.claimInMemory {
				h.Claim = 0
			}
		})
		for _, seen := range w.rows[:w.seq+1] {
			try("a holder suspects the owner", func(w *world) { w.propose(w.holders[i].Step(seen.row(), true, now)) })
			try("a holder hears the owner", func(w *world) { w.propose(w.holders[i].Step(seen.row(), false, now)) })
		}
	}
}

func (w world) storeSteps(m model, try func(name string, step func(w *world))) {
	if w.takenOver() {
		return
	}
	row := w.row()
	for i, c := range commands {
		c.Seq = row.Seq
		late := c.Verb == TakeOver && w.lateTakeOver
		if next, ok := row.Apply(c); ok && (w.proposed[i] || late) && (w.seq < m.changes || c.Verb == TakeOver) {
			try(string(c.Verb)+" commits", func(w *world) { w.commit(next, m) })
		}
	}
	if w.seq >= m.changes {
		return
	}
	for _, timeout := range m.timeouts {
		if next, ok := row.Apply(Command{Extend, row.Seq, timeout}); ok {
			try("extend commits", func(w *world) { w.commit(next, m) })
		}
		if next, ok := row.Apply(Command{Shorten, row.Seq, timeout}); ok && m.shortenByAnyone {
			try("the leader shortens", func(w *world) { w.commit(next, m) })
		}
	}
	for _, holder := range members[1 : 1+m.holders] {
		next := row.Assign(row.Owner, holder)
		next.Armed = m.replaceHolderWhileArmed && row.Armed && holder != row.Holder
		if row.Armed || holder != row.Holder {
			try("the holder is assigned", func(w *world) { w.commit(next, m) })
		}
	}
}

func (w world) ownerSteps(m model, try func(name string, step func(w *world))) {
	try("the owner reboots", func(w *world) {
		w.owner, w.renewal, w.phase, w.answer = Owner{Member: w.owner.Member, OwnerRecord: w.saved}, Renewal{}, idle, compactRow{}
	})
	for _, seen := range w.rows[:w.seq+1] {
		try("the owner observes", func(w *world) {
			if m.forgetShorten && w.owner.Seq == uint64(seen.seq) {
				w.owner.Timeout = Timeout(seen.timeout)
			}
			w.propose(w.owner.Observe(seen.row()))
		})
		for _, timeout := range m.timeouts {
			try("the owner arms", func(w *world) {
				command, ok := w.owner.Arm(seen.row(), timeout, now)
				if w.propose(command, ok); ok && !m.armBeforeSaving {
					w.saved = w.owner.OwnerRecord
				}
			})
			if len(m.timeouts) > 1 {
				w.timeoutSteps(m, seen.row(), timeout, try)
			}
		}
		if w.phase == asked && (seen.seq == w.seq || m.staleRead) {
			try("the store answers", func(w *world) { w.phase, w.answer, w.renewal = read, seen, Renewal{Begun: w.renewal.Begun} })
		}
	}
	try("the owner asks", func(w *world) { w.renewal, w.phase, w.answer = w.owner.Renew(now), asked, compactRow{} })
	for _, h := range w.holders {
		if w.phase == asked && h.Member == w.renewal.Holder && h.Promise(w.renewal.Seq) {
			try("the holder promises", func(w *world) { w.phase, w.renewal.Seq = promised, 0 })
		}
	}
	if w.phase == promised || w.phase == read {
		try("the answer arrives", func(w *world) {
			if m.countFromAnswer {
				w.renewal.Begun = now
			}
			if w.phase == promised {
				w.owner.Promised(w.renewal)
			} else {
				w.propose(w.owner.Read(w.renewal, w.answer.row()))
			}
			w.renewal, w.phase, w.answer = Renewal{}, idle, compactRow{}
		})
	}
}

// timeoutSteps has the steps of an owner that sees a Row, and this value of the key.
func (w world) timeoutSteps(m model, seen Row, timeout Timeout, try func(name string, step func(w *world))) {
	shorten := func(w *world) {
		before := w.owner.Deadline
		command, ok := w.owner.Shorten(seen, timeout, now)
		w.propose(command, ok)
		if ok && !m.shortenBeforeSaving {
			w.saved = w.owner.OwnerRecord
		}
		if m.keepDeadline {
			w.owner.Deadline = before
		}
	}
	try("the owner shortens", shorten)
	// A guard looks at the fences only after it has applied its first update.
	try("a new guard shortens", func(w *world) {
		fence := w.owner.Deadline
		w.owner, w.renewal, w.phase, w.answer = Owner{Member: w.owner.Member, OwnerRecord: w.saved}, Renewal{}, idle, compactRow{}
		w.propose(w.owner.Observe(seen))
		shorten(w)
		w.owner.Inherit(fence, now)
		if m.inheritAnyDeadline && w.owner.Holder != "" {
			w.owner.Deadline = fence
		}
	})
	if m.extendBeforeCommit && w.owner.Timeout.Less(timeout) {
		try("the owner extends", func(w *world) { w.owner.Timeout = timeout })
	}
}

// search returns the shortest sequence of steps after which both members may be on the network, if there is one.
func search(m model) (overlap []string, states, takeovers int) {
	type path struct {
		before *path
		step   string
	}
	type node struct {
		world
		*path
	}
	first := world{owner: Owner{Member: "a"}, holders: [2]Holder{{Member: "b"}, {Member: "c"}}}
	first.rows[0] = compact(Row{Owner: "a", Holder: "b", Armed: true, Timeout: m.timeouts[0]})
	first.owner.Observe(first.row())
	first.saved = first.owner.OwnerRecord
	// As in TLC, a visited state is remembered by a 64-bit hash.
	seed, seen := maphash.MakeSeed(), map[uint64]bool{}
	for queue := []node{{world: first}}; len(queue) > 0; queue = queue[1:] {
		n := queue[0]
		if n.takenOver() {
			takeovers++
			if n.owner.Allowed(now) {
				for p := n.path; p != nil; p = p.before {
					overlap = slices.Insert(overlap, 0, p.step)
				}
				break
			}
		}
		var next world
		n.successors(m, func(name string, step func(w *world)) {
			next = n.world
			if step(&next); next == n.world {
				return
			}
			if hash := maphash.Comparable(seed, next); !seen[hash] {
				seen[hash] = true
				queue = append(queue, node{next, &path{n.path, name}})
			}
		})
	}
	return overlap, len(seen), takeovers
}

//test:long
func TestNoInterleavingPutsTwoOwnersOnTheNetwork(t *testing.T) {
	for name, s := range map[string]scope{"two holders": twoHolders, "two timeouts": twoTimeouts} {
		t.Run(name, func(t *testing.T) {
			overlap, states, takeovers := search(model{scope: s})
			t.Logf("%d states, %d of them after a takeover", states, takeovers)
			if overlap != nil {
				t.Errorf("overlap after:\n%s", strings.Join(overlap, "\n"))
			}
			if takeovers == 0 {
				t.Error("the model reached no takeover")
			}
		})
	}
}

//test:long
func TestEachWeakeningPutsTwoOwnersOnTheNetwork(t *testing.T) {
	for name, m := range map[string]model{
		"counting from the answer":                          {oneHolder, weakening{countFromAnswer: true}},
		"arming before the record is saved":                 {oneHolder, weakening{armBeforeSaving: true}},
		"a stale read":                                      {oneHolder, weakening{staleRead: true}},
		"the claim in memory":                               {oneHolder, weakening{claimInMemory: true}},
		"claims without IDs":                                {oneHolder, weakening{claimsWithoutIDs: true}},
		"the leader replacing the holder of an armed row":   {twoHolders, weakening{replaceHolderWhileArmed: true}},
		"the leader shortening the timeout":                 {oneClaim, weakening{shortenByAnyone: true}},
		"shortening before the record is saved":             {oneClaim, weakening{shortenBeforeSaving: true}},
		"keeping the deadline of the longer timeout":        {oneClaim, weakening{keepDeadline: true}},
		"inheriting the deadline of the longer timeout":     {oneClaim, weakening{inheritAnyDeadline: true}},
		"following the row while a shortening is in flight": {oneClaim, weakening{forgetShorten: true}},
		"following a longer key before the row":             {oneClaim, weakening{extendBeforeCommit: true}},
	} {
		if overlap, states, _ := search(m); overlap == nil {
			t.Errorf("%s: no overlap in %d states", name, states)
		} else {
			t.Logf("%s: %s", name, strings.Join(overlap, ", "))
		}
	}
}
