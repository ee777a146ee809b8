package lock

import (
	"slices"
	"testing"
)

func TestMapKeepsValuesUntilTheyAreDeleted(t *testing.T) {
	var m Map[int]
	if m.Get("a") != 0 || m.Delete("a") != 0 || len(m.IDs()) != 0 {
		t.Error("the zero Map is not empty")
	}
	m.Set("c", 3)
	m.Set("b", 2)
	m.Set("a", 1)
	if got := m.Delete("b"); got != 2 {
		t.Errorf("Delete returned %d", got)
	}
	if m.Get("a") != 1 || m.Get("b") != 0 || !slices.Equal(m.IDs(), []string{"a", "c"}) {
		t.Errorf("the map has %v", m.values)
	}
}

func TestGroupsKeepEqualMembersApart(t *testing.T) {
	var g Groups[int]
	sum := func(id string) (total int) {
		g.Each(id, func(n int) { total += n })
		return total
	}
	remove := g.Add("a", 1)
	g.Add("a", 1)
	g.Add("b", 5)
	if got := sum("a"); got != 2 {
		t.Errorf("the sum is %d", got)
	}
	remove()
	remove()
	if sum("a") != 1 || sum("b") != 5 {
		t.Errorf("the sums are %d and %d", sum("a"), sum("b"))
	}
}
