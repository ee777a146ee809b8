package cli

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestControlCharactersReachATerminalOnlyVerbatim(t *testing.T) {
	const hostile, shown = "a\x1b[2J\r\u009b\x9bb\n", "a\ufffd[2J\ufffd\ufffd\ufffdb\n"
	for isTerminal, want := range map[bool]string{true: shown, false: hostile} {
		var stdout, stderr strings.Builder
		a := New(&System{Stdout: &stdout, Stderr: &stderr, StdoutIsTerminal: isTerminal})
		fmt.Fprint(a.Stdout, hostile)
		fmt.Fprint(a.VerbatimStdout(), hostile)
		a.PrintError(errors.New(hostile))
		if stdout.String() != want+hostile || stderr.String() != "Error: "+shown+"\n" {
			t.Errorf("terminal: %t; stdout is %q, and stderr %q", isTerminal, &stdout, &stderr)
		}
	}
}
