package instances

import (
	"strings"
	"testing"

	"incusd/internal/state"
)

func TestSummaryOfInstancesIsShort(t *testing.T) {
	var all []*state.Instance
	for _, name := range strings.Split("abcdefg", "") {
		all = append(all, &state.Instance{Name: name, Project: "p"})
	}
	const five = `"a" in project "p", "b" in project "p", "c" in project "p", "d" in project "p", "e" in project "p"`
	for n, want := range map[int]string{0: "", 1: `"a" in project "p"`, 5: five, 7: five + " and 2 others"} {
		if got := Summarize(all[:n]); got != want {
			t.Errorf("%d instances: %q, want %q", n, got, want)
		}
	}
}
