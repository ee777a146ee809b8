package entities

import "incusd/internal/localstore"

// inOrder sorts the list so that each entity follows those that hold what it needs, such as a network after the one
// that creates its parent interface. The sort is stable. of returns the record of an element.
func inOrder[T any](list []T, of func(T) localstore.Resource) []T {
	holder := map[string]int{} // by what it holds
	for i, one := range list {
		n := of(one)
		for _, held := range driverOf(n.Kind).holds(n, false) {
			holder[held] = i
		}
	}
	sorted, placed := make([]T, 0, len(list)), make([]bool, len(list))
	var place func(i int)
	place = func(i int) {
		if placed[i] {
			return
		}
		placed[i] = true // before the others: there may be a circle
		n := of(list[i])
		for _, need := range driverOf(n.Kind).needs(n, false) {
			if before, ok := holder[need]; ok {
				place(before)
			}
		}
		sorted = append(sorted, list[i])
	}
	for i := range list {
		place(i)
	}
	return sorted
}
