package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// An event is a line of `go test -json`; see `go doc test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// A result collects the events of one test.
type result struct {
	action  string // pass, fail or skip; empty until the test finishes
	elapsed float64
	output  strings.Builder
}

// results holds a package's tests by name. The empty name is the package itself.
type results map[string]*result

// A report prints and counts test results. A subtest counts as a test.
type report struct {
	out      io.Writer
	expected []expectation
	strict   bool // an unexpected skip fails the run

	passed   int
	failures []string
	skips    []skip
}

var (
	// progressLine matches the lines that verbose mode prints around a test's own output.
	progressLine = regexp.MustCompile(`^(=== (RUN|PAUSE|CONT|NAME) |\s*--- (PASS|FAIL|SKIP): )`)
	// unindented matches output that bypassed t.Log, such as a race report.
	unindented = regexp.MustCompile(`(?m)^\S`)
)

// read consumes events, and prints each package as it finishes. Lines that are not events are passed through.
func (r *report) read(in io.Reader) error {
	running := map[string]results{}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Fprintln(r.out, lines.Text())
			continue
		}
		if e.Package == "" { // compiler output
			fmt.Fprint(r.out, e.Output)
			continue
		}
		if running[e.Package] == nil {
			running[e.Package] = results{"": {}}
		}
		tests := running[e.Package]
		tests.record(e)
		if tests[""].action != "" {
			r.finish(e.Package, tests)
			delete(running, e.Package)
		}
	}
	for _, pkg := range slices.Sorted(maps.Keys(running)) { // go test was killed
		r.finish(pkg, running[pkg])
	}
	return lines.Err()
}

func (tests results) record(e event) {
	if tests[e.Test] == nil {
		tests[e.Test] = &result{}
	}
	t := tests[e.Test]
	switch e.Action {
	case "pass", "fail", "skip":
		t.action, t.elapsed = e.Action, e.Elapsed
	case "output":
		if !progressLine.MatchString(e.Output) {
			t.output.WriteString(e.Output)
		}
	}
}

func (t *result) failed() bool { return t.action != "pass" && t.action != "skip" }

// finish counts a package's tests and prints what go test prints without -v.
func (r *report) finish(pkg string, tests results) {
	whole, earlier := tests[""], len(r.failures)
	for _, name := range slices.Sorted(maps.Keys(tests))[1:] {
		t := tests[name]
		output := t.output.String()
		switch t.action {
		case "pass":
			r.passed++
		case "skip":
			r.skips = append(r.skips, skip{pkg, name, skipReason(output)})
		case "fail":
			r.failures = append(r.failures, pkg+" "+name)
			fmt.Fprintf(r.out, "--- FAIL: %s (%.2fs)\n", name, t.elapsed)
		default:
			r.failures = append(r.failures, pkg+" "+name+" (did not finish)")
			fmt.Fprintf(r.out, "--- FAIL: %s (did not finish)\n", name)
		}
		// Standard error is attributed to the test that printed last, which may have passed.
		if t.failed() || whole.failed() && unindented.MatchString(output) {
			fmt.Fprint(r.out, output)
		}
	}
	if whole.failed() && len(r.failures) == earlier {
		r.failures = append(r.failures, pkg)
	}
	for line := range strings.Lines(whole.output.String()) {
		if line != "PASS\n" {
			fmt.Fprint(r.out, line)
		}
	}
}

// summarize prints the skips, the failures and the totals, and reports whether the run succeeded.
func (r *report) summarize() bool {
	slices.SortStableFunc(r.skips, func(a, b skip) int { return cmp.Compare(a.pkg, b.pkg) })
	var expected, unexpected []string
	for _, s := range r.skips {
		line := fmt.Sprintf("%s %s: %s", s.pkg, s.test, s.reason)
		if slices.ContainsFunc(r.expected, s.matches) {
			expected = append(expected, line)
		} else {
			unexpected = append(unexpected, line)
		}
	}
	r.list("Expected skips", expected)
	r.list("Unexpected skips (these fail the run with CI=true; see test/DESIGN.md)", unexpected)
	r.list("Failures", r.failures)
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped\n", r.passed, len(r.failures), len(r.skips))
	return r.passed > 0 && len(r.failures) == 0 && (!r.strict || len(unexpected) == 0)
}

func (r *report) list(title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(r.out, "\n%s:\n  %s\n", title, strings.Join(lines, "\n  "))
	}
}
