package transferconn

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestStalledReceiverReleasesTheSourceAndFailsTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, in := io.Pipe()
		freed := make(chan time.Time, 1)
		p := TimeoutWriter(in, func() { freed <- time.Now() })
		begun := time.Now()
		go func() {
			time.Sleep(10 * WriteTimeout)
			_, _ = io.Copy(io.Discard, out)
		}()
		if _, err := p.Write([]byte("x")); err == nil {
			t.Error("the stream continues")
		}
		if after := (<-freed).Sub(begun); after != WriteTimeout {
			t.Errorf("the source was released after %s", after)
		}
		if _, err := p.Write([]byte("x")); err != nil {
			t.Errorf("a receiver in time: %v", err)
		}
		in.Close()
	})
}
