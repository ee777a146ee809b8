// Report reads the output of `go test -json`. It prints each package's result and failures, then the skipped tests
// with their reasons, and the totals.
//
//	go test -json ./... | go run ./test/internal/report test/expected-skips.txt
//
// It exits with status 1 if a test or package failed or no test ran, and, with CI=true, if a skip is not listed in the
// given file.
package main

import (
	"errors"
	"fmt"
	"os"
)

func main() {
	ok, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
	}
	if !ok {
		os.Exit(1)
	}
}

func run(args []string) (ok bool, err error) {
	if len(args) != 1 {
		return false, errors.New("usage: go test -json PACKAGES | report EXPECTED-SKIPS")
	}
	text, err := os.ReadFile(args[0])
	if err != nil {
		return false, err
	}
	expected, err := parseExpected(string(text))
	if err != nil {
		return false, fmt.Errorf("%s: %w", args[0], err)
	}
	r := &report{out: os.Stdout, expected: expected, strict: os.Getenv("CI") == "true"}
	if err := r.read(os.Stdin); err != nil {
		return false, err
	}
	return r.summarize(), nil
}
