package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A skip is a skipped test or subtest.
type skip struct{ pkg, test, reason string }

// logPrefix begins each message of t.Log and t.Skip.
var logPrefix = regexp.MustCompile(`(?m)^    (\S+\.go):\d+: ?`)

// skipReason returns the last message in a skipped test's output, on one line.
func skipReason(output string) string {
	for _, m := range slices.Backward(logPrefix.FindAllStringSubmatchIndex(output, -1)) {
		file, words := output[m[2]:m[3]], strings.Fields(output[m[1]:])
		// A script test logs its transcript after the reason.
		if file != "testscript.go" && len(words) > 0 {
			return strings.Join(words, " ")
		}
		output = output[:m[0]]
	}
	return "no reason given"
}

// An expectation permits the skips of a package whose test name matches and whose reason contains the given text.
type expectation struct {
	pkg    string
	test   *regexp.Regexp
	reason string
}

func (s skip) matches(e expectation) bool {
	return s.pkg == e.pkg && e.test.MatchString(s.test) && strings.Contains(s.reason, e.reason)
}

// parseExpected reads lines of the form PACKAGE TEST REASON, where TEST is a regular expression for the whole name.
func parseExpected(text string) ([]expectation, error) {
	var expected []expectation
	for i, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 3 {
			return nil, fmt.Errorf("line %d: expected PACKAGE TEST REASON", i+1)
		}
		test, err := regexp.Compile("^(?:" + fields[1] + ")$")
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		expected = append(expected, expectation{fields[0], test, strings.Join(fields[2:], " ")})
	}
	return expected, nil
}
