package web

import (
	"fmt"
	"strings"
	"testing"
)

//test:long
func TestOverviewOfManyContainersMeasuresOnlyTheMonitoredOnes(t *testing.T) {
	s := newCluster(t, 1, 1)[0]
	// The long names do not fit into one filter.
	for n := range 8 {
		s.Incus("create", "--empty", fmt.Sprint(strings.Repeat("a", 61), n), "-c", "boot.autorestart=true")
	}
	for n := range 42 {
		s.Incus("create", "--empty", fmt.Sprint("plain", n))
	}
	s.Incus("launch", "tiny", "web", "-c", "healthcheck.tcp=80", "-c", "healthcheck.interval=1s", "-c", "healthcheck.retries=1")
	b := administrator(s)
	b.sees(".problems:not(:has(.loading))", `web\s+Unhealthy: `) // the text of the warning is another one
	const filters = `[...new Set(performance.getEntriesByType("resource").map((r) => new URL(r.name).searchParams)
		.filter((query) => query.get("recursion") === "2").map((query) => String(query.get("filter")).replace(/a{61}/g, "a")))].join("; ")`
	if got, want := b.eval(filters), "name eq a0,a1,a2,a3,a4,a5,a6; name eq a7,web"; got != want {
		t.Errorf("the overview has measured %q, want %q", got, want)
	}
	b.follow("containers")
	b.sees("main", "of 51")
	b.eval(`import("/ui/core/router.js").then(({setQuery}) => setQuery({filter: "web"}))`)
	b.sees("tbody", `(?s)web.*iB`)
}
