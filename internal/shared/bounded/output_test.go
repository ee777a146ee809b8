package bounded

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
)

//test:norace
func TestRunReturnsTheWholeOutputOrNone(t *testing.T) {
	for _, tt := range []struct {
		name, script     string
		output, messages int
		failure          string
	}{
		{"ordinary", "echo out; echo message >&2", 4, 8, ""},
		{"failing", "echo out; echo message >&2; exit 3", 4, 8, "exit status 3"},
		{"at the limit", fmt.Sprint("head -c ", MaxOutput, " /dev/zero"), MaxOutput, 0, ""},
		{"one byte more", fmt.Sprint("head -c ", MaxOutput+1, " /dev/zero"), 0, 0, "sh has printed more than 64 MiB"},
		{"endless", "exec yes", 0, 0, "sh has printed more than 64 MiB"},
		{"endless with a false success", "yes; exit 0", 0, 0, "sh has printed more than 64 MiB"},
		{"endless and deaf to a closed pipe", "trap '' PIPE; while :; do yes; done 2>&-", 0, 0, "sh has printed more than 64 MiB"},
		{"many messages", "head -c 5000000 /dev/zero >&2; echo done", 5, MaxMessages, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			output, messages, err := Run(exec.CommandContext(t.Context(), "sh", "-c", tt.script))
			if (err == nil) != (tt.failure == "") || err != nil && !strings.Contains(err.Error(), tt.failure) {
				t.Errorf("got the error %v, want %q", err, tt.failure)
			}
			if len(output) != tt.output || len(messages) != tt.messages {
				t.Errorf("got %d bytes and %d of messages, want %d and %d", len(output), len(messages), tt.output, tt.messages)
			}
		})
	}
}

func TestConcurrentFloodsTakeTheMemoryOfOne(t *testing.T) {
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			if _, _, err := Run(exec.CommandContext(t.Context(), "yes")); !errors.Is(err, ErrTooLong) {
				t.Error(err)
			}
			runtime.GC()
			var stats runtime.MemStats
			runtime.ReadMemStats(&stats)
			if stats.HeapAlloc > 4*MaxOutput {
				t.Errorf("%d MiB are in use", stats.HeapAlloc>>20)
			}
		})
	}
	wg.Wait()
}

//test:long
func TestLargeOutputWaitsForAnotherOnlyBriefly(t *testing.T) {
	largeOutput <- struct{}{}
	defer func() { <-largeOutput }()
	if output, _, err := Run(exec.CommandContext(t.Context(), "echo")); err != nil || len(output) != 1 {
		t.Errorf("a short output: got %q, %v", output, err)
	}
	if _, _, err := Run(exec.CommandContext(t.Context(), "yes")); !errors.Is(err, ErrTooLong) || !strings.Contains(err.Error(), "another tool") {
		t.Errorf("a large output: got %v", err)
	}
}

func TestBufferAcceptsNothingAfterAGap(t *testing.T) {
	b := &Buffer{Limit: 4}
	for i, text := range []string{"ab", "cde", "f"} {
		if _, err := io.WriteString(b, text); errors.Is(err, ErrTooLong) != (i > 0) {
			t.Errorf("write %q: %v", text, err)
		}
	}
	if string(b.Bytes()) != "ab" || !b.Exceeded {
		t.Errorf("got %+v", b)
	}
}

func TestTailKeepsTheEnd(t *testing.T) {
	tail := &Tail{Limit: 4}
	for _, step := range [][2]string{{"ab", "ab"}, {"cde", "bcde"}, {"123456", "3456"}} {
		if n, err := io.WriteString(tail, step[0]); n != len(step[0]) || err != nil || tail.String() != step[1] {
			t.Errorf("write %q: got %d, %v and %q", step[0], n, err, tail)
		}
	}
}
