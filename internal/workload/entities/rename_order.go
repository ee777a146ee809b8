package entities

import (
	"incusd/internal/localstore"
)

// While a member is offline, its volumes may be renamed several times, and a new volume may get a name that has become
// free. When the member returns, its disk still has the old names. So the order of the steps matters.

// A renameOrder puts steps into an order in which no two volumes have the same name at once.
type renameOrder struct {
	steps []step
	// leaving has for a place the step that moves the volume away from it.
	leaving map[place]int
	begun   []bool
	done    []step
}

// A place is where something is on the disk of a pool.
type place struct{ kind, pool, project, name string }

func placeOf(n localstore.Resource) place { return place{n.Kind, n.Pool, n.Project, n.Name} }

func (g goal) place() place { return placeOf(g.record()) }

// inRenameOrder orders steps so that a volume gets a name only after the volume that has it on the disk has given it
// up. Where volumes exchange their names in a circle, one of them has a temporary name meanwhile.
func inRenameOrder(steps []step) []step {
	t := renameOrder{steps: steps, leaving: map[place]int{}, begun: make([]bool, len(steps))}
	for i, s := range steps {
		if s.do == doChange && s.goal.Pool != "" && placeOf(s.record) != s.goal.place() {
			t.leaving[placeOf(s.record)] = i
		}
	}
	if len(t.leaving) == 0 {
		return steps
	}
	for i := range steps {
		t.take(i)
	}
	return t.done
}

// take adds a step to the order, after the step that it has to wait for.
func (t *renameOrder) take(i int) {
	if t.begun[i] {
		return
	}
	t.begun[i] = true
	s := t.steps[i]
	if before, waits := t.leaving[s.goal.place()]; waits && before != i && (s.do == doCreate || s.do == doChange) {
		if t.begun[before] {
			t.stepAside(before)
		} else {
			t.take(before)
		}
	}
	t.done = append(t.done, t.steps[i]) // not s, since stepAside may have changed the step
	if s.do == doChange {
		delete(t.leaving, placeOf(s.record))
	}
}

// stepAside gives a volume a temporary name. Its own step waits for others that need its current name.
func (t *renameOrder) stepAside(i int) {
	s := t.steps[i]
	delete(t.leaving, placeOf(s.record))
	s.do, s.goal = doStepAside, goalAsRecorded(s.record)
	s.goal.Name = "passing-" + s.record.ID
	t.done = append(t.done, s)
	t.steps[i].aside = true
}
