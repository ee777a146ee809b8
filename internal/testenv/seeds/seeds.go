// Package seeds selects the runs of a randomized test.
package seeds

import (
	"cmp"
	"os"
	"strconv"
	"strings"
	"testing"
)

// FromEnv parses an environment variable with a list such as "7,100-199". If it is unset, the list is fallback.
func FromEnv(t *testing.T, variable, fallback string) (all []uint64) {
	t.Helper()
	for part := range strings.SplitSeq(cmp.Or(os.Getenv(variable), fallback), ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 63)
		last, err2 := strconv.ParseUint(to, 10, 63)
		if err1 != nil || err2 != nil || last < first {
			t.Fatalf("%s: %q is not a number or a range such as 1-200", variable, part)
		}
		for seed := first; seed <= last; seed++ {
			all = append(all, seed)
		}
	}
	return all
}
