// Package duplex relays between two connections, in both directions.
package duplex

import (
	"io"
	"sync"
)

// Relay copies between a and b until both directions have ended, and then closes both. The end of one direction is passed on as a
// half-close, so a peer can still answer. An error, or a connection without CloseWrite, ends both directions.
func Relay(a, b io.ReadWriteCloser) {
	closeBoth := func() {
		a.Close()
		b.Close()
	}
	defer closeBoth()
	pass := func(to io.Writer, from io.Reader) {
		_, err := io.Copy(to, from)
		if half, ok := to.(interface{ CloseWrite() error }); err != nil || !ok || half.CloseWrite() != nil {
			closeBoth()
		}
	}
	var directions sync.WaitGroup
	directions.Go(func() { pass(a, b) })
	pass(b, a)
	directions.Wait()
}
