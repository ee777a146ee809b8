package main

import (
	"os/exec"
	"strings"
	"testing"
)

const sample = "incusd/test/internal/report/testdata/sample"

// goTest returns the events of a real go test run.
func goTest(t *testing.T, args ...string) string {
	t.Helper()
	events, err := exec.CommandContext(t.Context(), "go", append([]string{"test", "-json", "-vet=off"}, args...)...).Output()
	if len(events) == 0 {
		t.Fatalf("go test printed nothing: %v", err)
	}
	return string(events)
}

// check reports on events, and compares the verdict and parts of the output.
func check(t *testing.T, r report, events string, wantOK bool, want ...string) {
	t.Helper()
	var out strings.Builder
	r.out = &out
	if err := r.read(strings.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	if ok := r.summarize(); ok != wantOK {
		t.Errorf("success is %v, want %v:\n%s", ok, wantOK, &out)
	}
	for _, part := range want {
		if !strings.Contains(out.String(), part) {
			t.Errorf("the report lacks %q:\n%s", part, &out)
		}
	}
	if strings.Contains(out.String(), "noise") || strings.Contains(out.String(), "=== RUN") {
		t.Errorf("the report has verbose output:\n%s", &out)
	}
}

func TestSkipsAreListedAndUnexpectedOnesFailInCI(t *testing.T) {
	events := goTest(t, sample, "-run", "Skip|Pass")
	check(t, report{}, events, true, "ok  \t"+sample, "TestSkipSubtest/sub: reason on two lines\n",
		"TestSkipScript/script: reason of the script\n", "TestSkipSilently: no reason given\n",
		"\n3 passed, 0 failed, 3 skipped\n")

	for line, ok := range map[string]bool{
		sample + " TestSkipSubtest/.* two  lines":     true,
		sample + " TestSkipSubtest/.* another reason": false,
		sample + " TestSkipSubtest two lines":         false,
		"incusd/api TestSkipSubtest/.* two lines":     false,
	} {
		expected, err := parseExpected("# comment\n\n" + sample + " TestSkipSilently|.*/script reason\n" + line)
		if err != nil {
			t.Fatal(err)
		}
		check(t, report{expected: expected, strict: true}, events, ok)
	}
}

func TestFailuresAndCrashesKeepTheirOutput(t *testing.T) {
	check(t, report{}, goTest(t, sample, "-run", "Pass|Stderr|Fail|Crash"), false,
		"--- FAIL: TestFail", "wrong result", "text on stderr", "panic: in a goroutine", "FAIL\t"+sample,
		"\n2 passed, 2 failed, 0 skipped\n")
}

func TestCompileErrorIsAFailure(t *testing.T) {
	check(t, report{}, goTest(t, "./testdata/broken"), false, "undefined: missing", "\n0 passed, 1 failed")
}

func TestEmptyOrTruncatedRunFails(t *testing.T) {
	check(t, report{}, "go: some error\n", false, "go: some error\n")
	check(t, report{}, `{"Action":"pass","Package":"p","Test":"TestA"}`, false, "\n1 passed, 1 failed")
}

func TestMalformedExpectationIsRejected(t *testing.T) {
	for _, line := range []string{"pkg TestWithoutReason", "pkg Test[ reason"} {
		if _, err := parseExpected("\n" + line); err == nil || !strings.HasPrefix(err.Error(), "line 2: ") {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func FuzzSkipReasonIsOneLineThatCanBeExpected(f *testing.F) {
	f.Add("    a_test.go:1: first\n        second\n    testscript.go:2: \n")
	f.Fuzz(func(t *testing.T, output string) {
		s := skip{"pkg", "TestA", skipReason(output)}
		expected, err := parseExpected("pkg TestA " + s.reason)
		if err != nil || len(expected) != 1 || !s.matches(expected[0]) {
			t.Errorf("reason %q: %v, %v", s.reason, expected, err)
		}
	})
}
