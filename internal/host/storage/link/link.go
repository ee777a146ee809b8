// Package link carries the messages and data streams of one transfer over an ordered duplex byte stream.
//
// It adds what a byte stream lacks: an error on either end becomes the error of both, heartbeats tell a busy peer from a dead
// one, and a truncated stream is never taken for a complete one. The peer may be hostile, so frames are bounded.
//
// A frame is a type byte, a big-endian 32-bit length, and a payload.
package link

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

const (
	frameMessage   = 'm' // JSON
	frameData      = 'd'
	frameDataEnd   = 'e'
	frameHeartbeat = 'h'
	frameError     = 'x' // an api.Error; the last frame
	frameClose     = 'c' // the last frame after success

	headerSize = 5
	dataSize   = 256 << 10
	maxFrame   = 8 << 20
	queued     = 4 // frames that are read ahead

	heartbeatInterval = 10 * time.Second
	// StallTimeout is how long the peer may be silent.
	StallTimeout = time.Minute
	// writeTimeout is how long a peer that sends heartbeats may refuse data.
	writeTimeout = 10 * time.Minute
	// closeTimeout bounds the delivery of the last frame.
	closeTimeout = 2 * time.Second
)

var (
	// ErrProtocol reports a peer that does not follow the protocol.
	ErrProtocol = api.Errorf(api.BadRequest, "The other end of the transfer sent invalid data").
			WithHint("check that both ends run the same version of incusd")

	errInterrupted = api.Errorf(api.Unavailable, "The other end interrupted the transfer").
			WithHint("check that both servers are online, then retry")
	errStalled = api.Errorf(api.Unavailable, "The transfer stalled: the other end stopped responding").
			WithHint("check both servers and their network, then retry")
)

// A peerFailure is an error that the peer has sent.
type peerFailure struct{ error }

func (f peerFailure) Unwrap() error { return f.error }

// IsPeerFailure reports whether a transfer has failed because of the peer or the connection, and not because of this end.
func IsPeerFailure(err error) bool {
	sent, _ := errors.AsType[*api.Error](err)
	return errors.As(err, new(peerFailure)) || sent == errInterrupted || sent == errStalled || sent == ErrProtocol
}

type frame struct {
	kind    byte
	payload []byte
}

// A Filter is a stream to an untrusted peer. It rewrites the errors that are sent and received.
type Filter interface {
	FilterSent(err error) error
	FilterReceived(err *api.Error) error
}

// A Conn is one end of a transfer. Its methods are for one goroutine, and fail when the transfer has failed.
type Conn struct {
	ctx    context.Context
	fail   context.CancelCauseFunc
	stream io.ReadWriteCloser
	frames chan frame
	free   chan []byte
	bytes  atomic.Int64

	writing sync.Mutex
	ended   bool // the last frame has been written
}

// Run calls f with a context that ends when the peer fails, and tells the peer the result. It closes stream, which must unblock
// its Read and Write. After success, Run has read exactly the bytes that the peer has written.
func Run(ctx context.Context, stream io.ReadWriteCloser, f func(context.Context, *Conn) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	c := &Conn{ctx: ctx, fail: fail, stream: stream, frames: make(chan frame, queued), free: make(chan []byte, queued+2)}
	closeStream, peerEnded, finished := sync.OnceFunc(func() { stream.Close() }), make(chan struct{}), make(chan struct{})
	var background sync.WaitGroup
	background.Go(func() {
		defer close(peerEnded)
		if err := c.readFrames(); err != nil {
			fail(err)
			closeStream()
		}
	})
	background.Go(c.sendHeartbeats)
	background.Go(func() {
		<-ctx.Done()
		select {
		case <-finished:
		case <-time.After(closeTimeout):
			closeStream()
		}
	})
	err := f(ctx, c)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = cause
	}
	fail(err)
	_ = c.writeFrame(c.lastFrame(err)) // the peer notices its absence
	<-peerEnded                        // closing earlier could reset the connection before the peer has read that frame
	close(finished)
	background.Wait()
	closeStream()
	return err
}

func (c *Conn) lastFrame(err error) []byte {
	switch {
	case err == nil:
		return newFrame(frameClose, nil)
	case errors.Is(err, context.Canceled):
		err = errInterrupted
	}
	if filter, ok := c.stream.(Filter); ok {
		err = filter.FilterSent(err)
	}
	payload, _ := json.Marshal(api.AsError(err)) // it has only strings and a number
	return newFrame(frameError, payload)
}

func newFrame(kind byte, payload []byte) []byte {
	return append([]byte{kind, 0, 0, 0, 0}, payload...)
}

// Bytes returns the number of bytes that have been sent and received.
func (c *Conn) Bytes() int64 { return c.bytes.Load() }

func (c *Conn) sendHeartbeats() {
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-ticker.C:
			if c.writing.TryLock() { // otherwise a frame is under way
				_ = c.writeLocked(newFrame(frameHeartbeat, nil)) // the reader notices a broken stream
				c.writing.Unlock()
			}
		}
	}
}

// readFrames queues the peer's frames up to its last one.
func (c *Conn) readFrames() error {
	defer close(c.frames)
	for {
		f, err := c.readFrame()
		if err != nil {
			c.fail(err) // before the queue closes
			return err
		}
		switch f.kind {
		case frameHeartbeat:
		case frameClose:
			return nil
		default:
			select {
			case c.frames <- f:
			case <-c.ctx.Done():
			}
		}
	}
}

func (c *Conn) readFrame() (frame, error) {
	defer time.AfterFunc(StallTimeout, func() { c.fail(errStalled) }).Stop()
	var header [headerSize]byte
	if _, err := io.ReadFull(c.stream, header[:]); err != nil {
		return frame{}, errInterrupted
	}
	size := binary.BigEndian.Uint32(header[1:])
	if size > maxFrame {
		return frame{}, ErrProtocol
	}
	f := frame{header[0], c.buffer(int(size))}
	if size > 0 {
		if _, err := io.ReadFull(c.stream, f.payload); err != nil {
			return f, errInterrupted
		}
	}
	c.bytes.Add(headerSize + int64(size))
	if f.kind != frameError {
		return f, nil
	}
	var failure api.Error
	if bounded.Unmarshal(f.payload, &failure, bounded.Large) != nil || failure.Reason == "" {
		return f, ErrProtocol
	}
	if filter, ok := c.stream.(Filter); ok {
		return f, peerFailure{filter.FilterReceived(&failure)}
	}
	failure.Code = 0 // the peer does not choose an HTTP status
	return f, peerFailure{&failure}
}

func (c *Conn) buffer(size int) []byte {
	if size == dataSize {
		select {
		case b := <-c.free:
			return b
		default:
		}
	}
	return make([]byte, size)
}

// writeFrame fills in the length of a frame and writes it.
func (c *Conn) writeFrame(f []byte) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	return c.writeLocked(f)
}

func (c *Conn) writeLocked(f []byte) error {
	if c.ended {
		return io.ErrClosedPipe
	}
	c.ended = f[0] == frameClose || f[0] == frameError
	defer time.AfterFunc(writeTimeout, func() { c.fail(errStalled) }).Stop()
	binary.BigEndian.PutUint32(f[1:], uint32(len(f)-headerSize))
	n, err := c.stream.Write(f)
	c.bytes.Add(int64(n))
	return err
}

func (c *Conn) write(f []byte) error {
	if c.ctx.Err() == nil && c.writeFrame(f) != nil {
		select {
		case <-c.ctx.Done(): // the peer's error explains more
		case <-time.After(closeTimeout):
			c.fail(errInterrupted)
		}
	}
	return context.Cause(c.ctx)
}

func (c *Conn) next() (frame, error) {
	select {
	case f, ok := <-c.frames:
		if !ok {
			c.fail(ErrProtocol)
		}
		return f, context.Cause(c.ctx)
	case <-c.ctx.Done():
		return frame{}, context.Cause(c.ctx)
	}
}

// Send sends a message as JSON.
func (c *Conn) Send(message any) error {
	payload, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return c.write(newFrame(frameMessage, payload))
}

// Receive decodes the next message. It blocks while the peer sends heartbeats.
func (c *Conn) Receive(message any) error {
	f, err := c.next()
	if err == nil && (f.kind != frameMessage || bounded.Unmarshal(f.payload, message, bounded.Large) != nil) {
		return ErrProtocol
	}
	return err
}
