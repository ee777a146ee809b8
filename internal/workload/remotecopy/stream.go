package remotecopy

import (
	"net"
	"sync/atomic"

	"github.com/coder/websocket"

	"incusd/api"
)

// A dataStream is the data socket as a byte stream, and a link.Filter.
type dataStream struct {
	mask   func(error) error
	socket *websocket.Conn
	conn   net.Conn
	// pending counts the reads and writes in progress.
	pending atomic.Int32
	// broken is set if one has failed before Close.
	broken, closed atomic.Bool
}

func (d *dataStream) Read(p []byte) (int, error)  { return d.track(d.conn.Read, p) }
func (d *dataStream) Write(p []byte) (int, error) { return d.track(d.conn.Write, p) }

func (d *dataStream) FilterSent(err error) error          { return d.mask(err) }
func (d *dataStream) FilterReceived(err *api.Error) error { return sanitize(err) }

func (d *dataStream) track(io func([]byte) (int, error), p []byte) (int, error) {
	d.pending.Add(1)
	defer d.pending.Add(-1)
	if d.closed.Load() {
		return 0, net.ErrClosed
	}
	n, err := io(p)
	if err != nil && !d.closed.Load() {
		d.broken.Store(true)
	}
	return n, err
}

// Close interrupts pending reads and writes. An idle socket stays open until the session ends, since a reset could discard
// the last bytes before the peer has read them.
func (d *dataStream) Close() error {
	d.closed.Store(true)
	if d.pending.Load() > 0 {
		_ = d.socket.CloseNow() // it may have been closed already
	}
	return nil
}
