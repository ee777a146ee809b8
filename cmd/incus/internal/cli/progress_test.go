package cli

import (
	"strings"
	"testing"
)

func TestWarningReplacesTheStatusLine(t *testing.T) {
	var stderr strings.Builder
	a := New(&System{Stderr: &stderr, StderrIsTerminal: true})
	show := a.StatusLine()
	show("Importing: 3%")
	a.warnUnsupported("first")
	a.Warnf("second")
	show("Importing: 9%")
	const erase = "\r\x1b[K"
	want := erase + "Importing: 3%" + erase + "Warning: first\nWarning: second\n" + erase + "Importing: 9%"
	if got := stderr.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
