package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"incusd/api"
)

// A transferWriter gives a client transferTime for each write, and fails a blocked one when its context ends.
type transferWriter struct {
	http.ResponseWriter
	ctx   context.Context
	begun bool
	// stop must be called after the last write.
	stop func()
}

func newTransferWriter(ctx context.Context, w http.ResponseWriter) *transferWriter {
	var once sync.Once // stop waits for it, since w must not be used after the handler
	t := &transferWriter{ResponseWriter: w, ctx: ctx}
	cancel := context.AfterFunc(ctx, func() {
		once.Do(func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now()) })
	})
	t.stop = func() { cancel(); once.Do(func() {}) }
	return t
}

func (t *transferWriter) Write(p []byte) (int, error) {
	to := http.NewResponseController(t.ResponseWriter)
	_ = to.SetWriteDeadline(time.Now().Add(transferTime)) // some writers in tests have no deadlines
	if err := t.ctx.Err(); err != nil {
		return 0, err
	}
	t.begun = true
	defer to.SetWriteDeadline(time.Time{})
	return t.ResponseWriter.Write(p)
}

// interruptGrace is how long an interrupted read may still wait for the client. net/http uses that time to read on while it
// responds; closing the connection at once could reset it before the client has the response.
const interruptGrace = 2 * time.Second

// An upload is a request body that another goroutine reads while the handler waits. It is not read after its end.
type upload struct {
	body io.Reader
	ctx  context.Context
	// ended is closed after the last read, whose error is err.
	ended chan struct{}
	err   error
	once  sync.Once
}

func (u *upload) Read(p []byte) (n int, err error) {
	if u.err != nil {
		return 0, u.err
	}
	if err = u.ctx.Err(); err == nil {
		n, err = u.body.Read(p)
	}
	u.err = err
	if err == nil {
		return n, nil
	}
	if !errors.Is(err, io.EOF) {
		u.err = api.Errorf(api.BadRequest, "The upload of the archive was interrupted: %v", err).WithHint("import it again")
	}
	u.once.Do(func() {}) // the connection may serve another request from now on
	close(u.ended)
	return n, u.err
}

// interrupt makes a pending read fail soon.
func (u *upload) interrupt() {
	u.once.Do(func() {
		if stream, ok := u.body.(*steadyStream); ok {
			stream.expireIn(interruptGrace)
		}
	})
}
