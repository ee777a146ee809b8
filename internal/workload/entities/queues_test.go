package entities

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"incusd/internal/testenv/property"
)

func TestQueueHasOneWorkerAtATimeAndRemovalsComeFirst(t *testing.T) {
	t.Parallel()
	q := newQueues()
	q.add("a", "1", false, nil)
	q.add("b", "2", false, nil)
	q.add("a", "3", true, []string{freeDisks})
	q.add("a", "1", false, nil)
	if got := q.next("a"); !slices.Equal(got, []string{"3"}) {
		t.Errorf("first %v", got)
	}
	q.take("a")
	if got := q.idle(); !slices.Equal(got, []string{"b"}) || !q.mustWait("b", []string{freeDisks}) {
		t.Errorf("while a is worked on, %v are idle", got)
	}
	q.done("a")
	if got := q.idle(); !slices.Equal(got, []string{"b", "a"}) || q.mustWait("b", []string{freeDisks}) {
		t.Errorf("then %v are idle", got)
	}
	if got := q.next("a"); !slices.Equal(got, []string{"1"}) {
		t.Errorf("then %v", got)
	}
	for _, name := range q.idle() {
		q.take(name)
		q.done(name)
	}
	if len(q.byName)+len(q.order)+len(q.holders) > 0 {
		t.Errorf("left: %+v", q)
	}
}

// Each queue needs names that some others hold. No queue waits for ever. If there is no circle, each queue comes after
// those that it needs.
func TestQueuesThatWaitForOthersAllGetTheirTurn(t *testing.T) {
	t.Parallel()
	property.Check(t, func(r *rapid.T) {
		const size = 6
		circles := rapid.Bool().Draw(r, "circles")
		q, needs := newQueues(), map[string][]string{}
		for _, i := range rapid.Permutation([]int{0, 1, 2, 3, 4, 5}).Draw(r, "order") {
			name := fmt.Sprint(i)
			q.add(name, "id"+name, false, []string{name})
			for j := range size {
				if (circles && i != j || j < i) && rapid.Bool().Draw(r, name+" needs "+fmt.Sprint(j)) {
					needs[name] = append(needs[name], fmt.Sprint(j))
				}
			}
		}
		var begun, ended, working []string
		for len(ended) < size {
			for _, name := range q.idle() {
				if len(working) < 3 && !q.mustWait(name, needs[name]) {
					q.take(name)
					working, begun = append(working, name), append(begun, name)
					for _, need := range needs[name] {
						if !circles && !slices.Contains(ended, need) {
							r.Fatalf("%s was begun before %s had ended", name, need)
						}
					}
				}
			}
			if len(working) == 0 {
				r.Fatalf("all wait; begun %v, needs %v", begun, needs)
			}
			at := rapid.IntRange(0, len(working)-1).Draw(r, "ends")
			q.done(working[at])
			ended, working = append(ended, working[at]), slices.Delete(working, at, at+1)
		}
	})
}
