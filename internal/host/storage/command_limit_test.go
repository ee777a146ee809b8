package storage

import (
	"io"
	"strings"
	"testing"
)

func TestToolWithEndlessOutputFailsAndProvesNoAbsence(t *testing.T) {
	out, err := execute(t.Context(), "yes", "pool/volume")
	if out != "" || !errorContains(err, "yes has printed more than 64 MiB") {
		t.Fatalf("got %d bytes and %v", len(out), err)
	}
	if isAbsent(confirmAbsence(err, func() (bool, error) { return hasLine(out, "pool/other"), err })) {
		t.Error("a listing that was too long counts as the absence of a volume")
	}
}

//test:norace
func TestErrorOfAVerboseToolIsShort(t *testing.T) {
	const script = "echo first >&2; yes more | head -c 5000000 >&2; exit 1"
	_, executed := execute(t.Context(), "sh", "-c", script)
	for _, err := range []error{
		executed,
		streamFrom(t.Context(), io.Discard, "sh", "-c", script),
		streamInto(t.Context(), func(io.Writer) error { return nil }, "sh", "-c", script),
	} {
		if err == nil || !strings.HasPrefix(err.Error(), "sh: first more") || len(err.Error()) > 10_000 {
			t.Errorf("got %.100v", err)
		}
	}
}
