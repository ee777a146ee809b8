package runtime

import (
	"io"
	"strings"
	"testing"
	"time"
)

func TestOutputEndsWhileABackgroundProcessWritesAndIsCompleteForASlowReader(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	for _, terminal := range []bool{false, true} {
		c := shell("trap '' HUP; busybox seq 1500; echo last; busybox yes &")
		c.Terminal = terminal
		p, err := r.Exec(soon(t), s.Name, c)
		must(t, err)
		_, err = p.Wait()
		must(t, err)
		must(t, p.Stdout.(*output).file.SetReadDeadline(time.Unix(1, 0))) // the reader comes after the grace period
		const limit = 8 << 20
		got, err := io.ReadAll(io.LimitReader(p.Stdout, limit))
		p.close()
		if err != nil || len(got) == limit || !strings.Contains(string(got), "last") {
			t.Errorf("terminal=%v: %d bytes, %v", terminal, len(got), err)
		}
	}
}
