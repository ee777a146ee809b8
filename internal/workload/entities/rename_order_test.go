package entities

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"incusd/internal/localstore"
	"incusd/internal/state"
	"incusd/internal/testenv/property"
)

// volumeStep returns the step that renames a volume or, if from is empty, makes a new one.
func volumeStep(id, from, to string) step {
	s := step{do: doChange, row: &state.Entity{ID: id, Kind: state.EntityVolume, Name: to}, goal: goal{ID: id, Kind: state.EntityVolume, Pool: "p", Project: "default", Name: to}}
	if s.record = s.goal.record(); from == "" {
		s.do, s.record = doCreate, localstore.Resource{}
	}
	s.record.Name = from
	return s
}

// follow carries the steps out on a disk that can have each name only once, and returns the IDs on it by name.
func follow(t testing.TB, disk map[string]string, todo []step) map[string]string {
	t.Helper()
	disk = maps.Clone(disk)
	for _, s := range todo {
		if s.do != doCreate {
			for name, id := range disk { // an earlier step may have moved it
				if id == s.row.ID {
					delete(disk, name)
				}
			}
		}
		if other, taken := disk[s.goal.Name]; taken {
			t.Fatalf("%s is to become %q, which %s is; steps: %s", s.row.ID, s.goal.Name, other, moves(todo))
		}
		disk[s.goal.Name] = s.row.ID
	}
	return disk
}

func moves(todo []step) string {
	var out []string
	for _, s := range todo {
		out = append(out, fmt.Sprintf("%s %s>%s", s.row.ID, s.record.Name, s.goal.Name))
	}
	return strings.Join(out, ", ")
}

func TestVolumesGetNamesAfterOthersHaveGivenThemUp(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		todo []step
		want string
	}{
		{"nothing in the way", []step{volumeStep("1", "a", "b"), volumeStep("2", "", "c")}, "1 a>b, 2 >c"},
		{"a new one under an old name", []step{volumeStep("2", "", "a"), volumeStep("1", "a", "b")}, "1 a>b, 2 >a"},
		{"a chain", []step{volumeStep("1", "a", "b"), volumeStep("2", "b", "c"), volumeStep("3", "c", "d")}, "3 c>d, 2 b>c, 1 a>b"},
		{"a swap", []step{volumeStep("1", "a", "b"), volumeStep("2", "b", "a")}, "1 a>passing-1, 2 b>a, 1 a>b"},
	} {
		if got := moves(inRenameOrder(test.todo)); got != test.want {
			t.Errorf("%s: %s, want %s", test.name, got, test.want)
		}
	}
}

func TestVolumesCanExchangeTheirNamesInAnyWay(t *testing.T) {
	t.Parallel()
	property.Check(t, func(r *rapid.T) {
		names := []string{"a", "b", "c", "d", "e", "f", "g"}
		before, after := rapid.Permutation(names).Draw(r, "before"), rapid.Permutation(names).Draw(r, "after")
		made := rapid.IntRange(0, len(names)).Draw(r, "made")
		disk, want := map[string]string{}, map[string]string{}
		var todo []step
		for i, name := range after {
			id, from := fmt.Sprint(i), ""
			if want[name] = id; i < made {
				from = before[i]
				disk[from] = id
			}
			if from != name {
				todo = append(todo, volumeStep(id, from, name))
			}
		}
		slices.SortFunc(todo, func(x, y step) int { return strings.Compare(x.goal.Name, y.goal.Name) })
		if got := follow(t, disk, inRenameOrder(todo)); !maps.Equal(got, want) {
			r.Fatalf("%v, want %v", got, want)
		}
	})
}
