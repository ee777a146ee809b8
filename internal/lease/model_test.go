//go:build !race

package lease

import (
	"hash/maphash"
	"slices"
	"strings"
	"testing"
	"time"
)

// The model explores every interleaving of one owner, two possible holders and an administrator. Proposals and answers
// are delayed for any time or lost, each member sees any Row that has ever existed, and each may restart at any moment.
const (
	tick = 6 * time.Second
	// maxSeq bounds the number of changes. The first Row is armed, so it allows three claims.
	maxSeq = 5
	// now is the present on all clocks. A tick moves the stored times back instead, which keeps the state space finite.
	now = Term
)

// A weakening removes one of the protocol's precautions.
type weakening struct {
	countFromAnswer, staleRead, claimInMemory, claimsWithoutIDs, replaceHolderWhileArmed, armBeforeSaving bool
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
	// proposed has the commands in flight for the current Row, by index in verbs. Those for older Rows are rejected anyway.
	proposed [4]bool
	// lateTakeOver is a takeover for an older Row, which only matters if claims have no IDs.
	lateTakeOver bool
	renewal      Renewal
	phase        phase
	answer       compactRow
}

var (
	verbs   = []Verb{Arm, Claim, Cancel, TakeOver}
	members = []string{"a", "b", "c"}
)

type compactRow struct {
	seq, owner, holder uint8
	armed, claimed     bool
}

func compact(r Row) compactRow {
	return compactRow{uint8(r.Seq), uint8(slices.Index(members, r.Owner)), uint8(slices.Index(members, r.Holder)), r.Armed, r.Claimed}
}

func (c compactRow) row() Row {
	return Row{uint64(c.seq), members[c.owner], members[c.holder], c.armed, c.claimed}
}

func (w *world) row() Row { return w.rows[w.seq].row() }

func (w *world) takenOver() bool { return w.row().Owner != w.owner.Member }

func (w *world) commit(r Row, weak weakening) {
	w.lateTakeOver = weak.claimsWithoutIDs && (w.lateTakeOver || w.proposed[slices.Index(verbs, TakeOver)])
	w.seq++
	w.rows[w.seq], w.proposed = compact(r), [4]bool{}
}

func (w *world) propose(c Command, ok bool) {
	if ok && c.Seq == uint64(w.seq) {
		w.proposed[slices.Index(verbs, c.Verb)] = true
	}
}

// successors calls try with each possible next step.
func (w world) successors(weak weakening, try func(name string, step func(w *world))) {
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
	w.storeSteps(weak, try)
	w.ownerSteps(weak, try)
	for i := range w.holders {
		try("a holder restarts", func(w *world) {
			h := &w.holders[i]
			if *h = (Holder{Member: h.Member, Claim: h.Claim}); weak.claimInMemory {
				h.Claim = 0
			}
		})
		for _, seen := range w.rows[:w.seq+1] {
			try("a holder suspects the owner", func(w *world) { w.propose(w.holders[i].Step(seen.row(), true, now)) })
			try("a holder hears the owner", func(w *world) { w.propose(w.holders[i].Step(seen.row(), false, now)) })
		}
	}
}

func (w world) storeSteps(weak weakening, try func(name string, step func(w *world))) {
	if w.takenOver() {
		return
	}
	row := w.row()
	for i, verb := range verbs {
		late := verb == TakeOver && w.lateTakeOver
		if next, ok := row.Apply(Command{verb, row.Seq}); ok && (w.proposed[i] || late) && (w.seq < maxSeq || verb == TakeOver) {
			try(string(verb)+" commits", func(w *world) { w.commit(next, weak) })
		}
	}
	if w.seq >= maxSeq {
		return
	}
	for _, holder := range members[1:] {
		next := row.Assign(row.Owner, holder)
		next.Armed = weak.replaceHolderWhileArmed && row.Armed && holder != row.Holder
		if row.Armed || holder != row.Holder {
			try("the holder is assigned", func(w *world) { w.commit(next, weak) })
		}
	}
}

func (w world) ownerSteps(weak weakening, try func(name string, step func(w *world))) {
	try("the owner reboots", func(w *world) {
		w.owner, w.renewal, w.phase, w.answer = Owner{Member: w.owner.Member, OwnerRecord: w.saved}, Renewal{}, idle, compactRow{}
	})
	for _, seen := range w.rows[:w.seq+1] {
		try("the owner observes", func(w *world) { w.propose(w.owner.Observe(seen.row())) })
		try("the owner arms", func(w *world) {
			command, ok := w.owner.Arm(seen.row(), now)
			if w.propose(command, ok); ok && !weak.armBeforeSaving {
				w.saved = w.owner.OwnerRecord
			}
		})
		if w.phase == asked && (seen.seq == w.seq || weak.staleRead) {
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
			if weak.countFromAnswer {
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

// search returns the shortest sequence of steps after which both members may be on the network, if there is one.
func search(weak weakening) (overlap []string, states, takeovers int) {
	type path struct {
		before *path
		step   string
	}
	type node struct {
		world
		*path
	}
	first := world{owner: Owner{Member: "a"}, holders: [2]Holder{{Member: "b"}, {Member: "c"}}}
	first.rows[0] = compact(Row{Owner: "a", Holder: "b", Armed: true})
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
		n.successors(weak, func(name string, step func(w *world)) {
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

func TestNoInterleavingPutsTwoOwnersOnTheNetwork(t *testing.T) {
	overlap, states, takeovers := search(weakening{})
	t.Logf("%d states, %d of them after a takeover", states, takeovers)
	if overlap != nil {
		t.Errorf("overlap after:\n%s", strings.Join(overlap, "\n"))
	}
	if takeovers == 0 {
		t.Error("the model reached no takeover")
	}
}

func TestEachWeakeningPutsTwoOwnersOnTheNetwork(t *testing.T) {
	for name, weak := range map[string]weakening{
		"counting from the answer":                        {countFromAnswer: true},
		"arming before the record is saved":               {armBeforeSaving: true},
		"a stale read":                                    {staleRead: true},
		"the claim in memory":                             {claimInMemory: true},
		"claims without IDs":                              {claimsWithoutIDs: true},
		"the leader replacing the holder of an armed row": {replaceHolderWhileArmed: true},
	} {
		if overlap, states, _ := search(weak); overlap == nil {
			t.Errorf("%s: no overlap in %d states", name, states)
		} else {
			t.Logf("%s: %s", name, strings.Join(overlap, ", "))
		}
	}
}
