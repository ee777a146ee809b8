package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/server/listen"
)

const (
	// bodyStep is how many bytes of a body have to arrive within each callTimeout. A larger body counts as large.
	bodyStep = 1 << 20
	// allLargeBodies is how many requests with a large body are handled at the same time, and sourceLargeBodies how
	// many of them from one source. While a body is decoded, it takes several times its size in memory.
	allLargeBodies    = 4
	sourceLargeBodies = 2
	// maxUntrustedBody is the largest body from callers who are not trusted yet: a token and a certificate take a few
	// KiB.
	maxUntrustedBody = 64 << 10
)

// limitAnswer limits the time that a client has to read an answer.
func (s *Server) limitAnswer(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.readTime))
}

// limitBody limits the time for the body of a request to arrive. The limit also holds for net/http, which reads the
// rest of a body that no handler wanted.
func (s *Server) limitBody(w http.ResponseWriter, r *http.Request) {
	// The time limit of the last answer on this connection is over.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
	if r.Body == nil || r.Body == http.NoBody {
		return // a limit would end the connection that events are sent over
	}
	// Some of the writers that tests use do not know deadlines, so errors are ignored.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(s.bodyTime))
}

// readBody reads the whole body of a request before anything is done for the caller. Then it ends the time limit of
// the body, because the call itself may take longer. The caller of readBody must release the body.
func (s *Server) readBody(w http.ResponseWriter, r *http.Request, who *caller) error {
	if r.Body == nil || r.Body == http.NoBody {
		return nil
	}
	limit := int64(api.MaxBody)
	if who.kind&trusted == 0 {
		limit = maxUntrustedBody
	}
	if r.ContentLength > limit {
		return tooLargeBody(limit)
	}
	source := listen.Source(who.address)
	held := &heldBody{large: s.limits.largeBodies.Share(listen.Source(r.RemoteAddr))}
	var body io.Reader = &steadyBody{from: r.Body, left: bodyStep, more: s.moreBody(w, r, held)}
	if who.kind&trusted == 0 {
		counted := s.limits.bodies.Share(source)
		defer counted.Release() // the part that is kept after this is small
		body = countedBody{r.Body, &counted}
	} else {
		// Small bodies do not count, so that large ones cannot keep them out.
		held.counted = s.limits.trustedBodies.Share(source)
		body = io.MultiReader(io.LimitReader(body, maxUntrustedBody), countedBody{body, &held.counted})
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, io.NopCloser(body), limit))
	held.Reader, held.all = bytes.NewReader(data), data
	r.Body = held
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return tooLargeBody(limit)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return api.Errorf(api.Timeout, "Request body was not received within %s", s.bodyTime).WithCode(http.StatusRequestTimeout)
	case errors.Is(err, errTooManyBodies):
		return api.Errorf(api.TooMany, "Too many concurrent request bodies")
	case err != nil:
		return api.Errorf(api.BadRequest, "Request body: %v", err)
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	return nil
}

// streamBody gives each step of a body that a handler reads itself as much time as a whole backup.
func (s *Server) streamBody(w http.ResponseWriter, r *http.Request) {
	stream := &steadyStream{Closer: r.Body, control: http.NewResponseController(w)}
	stream.Reader = &steadyBody{from: r.Body, left: bodyStep, more: func() error { stream.expireIn(transferTime); return nil }}
	stream.expireIn(transferTime)
	r.Body = stream
}

// A steadyStream is a steadyBody that closes the body below it.
type steadyStream struct {
	io.Reader
	io.Closer

	mu sync.Mutex
	// control is nil once the handler has returned. A proxy may still read then, and HTTP/2 would panic.
	control *http.ResponseController
}

// expireIn sets the time that is left for the current step.
func (s *steadyStream) expireIn(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.control != nil {
		_ = s.control.SetReadDeadline(time.Now().Add(d))
	}
}

// detach must be called before the handler returns.
func (s *steadyStream) detach() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.control = nil
}

const smallerRequestHint = "send a smaller request, for example a PATCH with only the changed keys; " +
	"docs/reference/limits.md lists the limits"

func tooLargeBody(limit int64) error {
	return api.Errorf(api.TooLarge, "Request body is larger than %d bytes", limit).WithHint(smallerRequestHint)
}

// moreBody returns a function that lets a large body continue. The function waits until it is the body's turn, and
// gives the next step its time.
func (s *Server) moreBody(w http.ResponseWriter, r *http.Request, held *heldBody) func() error {
	return func() error {
		if held.large.IsEmpty() {
			ctx, cancel := context.WithTimeout(r.Context(), s.bodyTime)
			defer cancel()
			if held.large.Wait(ctx) != nil {
				return errTooManyBodies
			}
		}
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(s.bodyTime))
		return nil
	}
}

// A steadyBody calls more after every bodyStep bytes.
type steadyBody struct {
	from io.Reader
	left int
	more func() error
}

func (b *steadyBody) Read(p []byte) (int, error) {
	if b.left == 0 {
		if err := b.more(); err != nil {
			return 0, err
		}
		b.left = bodyStep
	}
	n, err := b.from.Read(p[:min(len(p), b.left)])
	b.left -= n
	return n, err
}

// A heldBody is a body that was read completely. Reset lets it be read again.
type heldBody struct {
	*bytes.Reader
	all []byte
	// large has the place of a large body, and counted the bytes of a trusted caller. Both may be empty.
	large, counted allowance.Share
}

// release must be called when the request has been answered.
func (b *heldBody) release() {
	b.large.Release()
	b.counted.Release()
}

func (*heldBody) Close() error { return nil }

// How many bytes of arriving bodies may be in memory from callers who are not trusted yet: from one source, and in
// all.
const (
	sourceBodies = 8 << 20
	allBodies    = 64 << 20
)

// The same for trusted callers, whose bodies count until they are answered.
const (
	sourceTrustedBodies = 64 << 20
	allTrustedBodies    = 128 << 20
)

var errTooManyBodies = errors.New("concurrent request bodies exceed the memory limit")

// A countedBody adds the bytes of an arriving body to a share. Connections and streams are cheap to open. Without this limit,
// untrusted clients could make the server hold as many bodies as they open streams.
type countedBody struct {
	from  io.Reader
	share *allowance.Share
}

func (c countedBody) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	if n > 0 && !c.share.TryAdd(int64(n)) {
		return 0, errTooManyBodies
	}
	return n, err
}
