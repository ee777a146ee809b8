package state

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestAuditPagesActLikeAnImmutableSlice(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	lists, models := []auditPages{{}}, [][]*auditPage{nil}
	for range 5000 {
		base := random.IntN(len(lists)) // an aborted transaction returns to an earlier list
		model := models[base]
		i := random.IntN(len(model) + 1)
		j := i + random.IntN(len(model)-i+1)
		with := []*auditPage{{}, {}}[:random.IntN(3)]
		lists = append(lists, lists[base].replaced(i, j, with...))
		models = append(models, slices.Concat(model[:i], with, model[j:]))
	}
	for n, list := range lists {
		var indexed []*auditPage
		for i := range list.len() {
			indexed = append(indexed, list.at(i))
		}
		if !slices.Equal(indexed, models[n]) || !slices.Equal(list.all(), models[n]) {
			t.Fatalf("list %d has %v by index and %v as a whole, want %v", n, indexed, list.all(), models[n])
		}
	}
}

func TestReplacingTheNewestAuditPageCopiesNothing(t *testing.T) {
	page := &auditPage{}
	list := auditPages{}.replaced(0, 0, slices.Repeat([]*auditPage{page}, 200)...)
	if n := testing.AllocsPerRun(100, func() { list = list.replaced(199, 200, page) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
