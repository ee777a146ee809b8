package simplestreams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// A server must send minProgress bytes within stallTimeout, or what is left of its answer if that is less. So nobody
// waits for ever for one that has stopped in the middle.
const (
	stallTimeout = 30 * time.Second
	minProgress  = 64 << 10
)

var errSlow = fmt.Errorf("the server sent less than %d KiB in %v", minProgress>>10, stallTimeout)

// steady is an answer whose body fails when the server is too slow.
type steady struct {
	io.ReadCloser
	ctx   context.Context
	end   context.CancelCauseFunc
	watch *time.Timer
	come  int
}

// steadily sends a request, and gives up when too little comes.
func steadily(way http.RoundTripper, r *http.Request) (*http.Response, error) {
	ctx, end := context.WithCancelCause(r.Context())
	s := &steady{ctx: ctx, end: end, watch: time.AfterFunc(stallTimeout, func() { end(errSlow) })}
	answer, err := way.RoundTrip(r.WithContext(ctx))
	if err != nil {
		s.stop()
		return nil, s.why(err)
	}
	s.ReadCloser, answer.Body = answer.Body, s
	return answer, nil
}

func (s *steady) why(err error) error {
	if errors.Is(context.Cause(s.ctx), errSlow) {
		return errSlow
	}
	return err
}

func (s *steady) stop() {
	s.watch.Stop()
	s.end(nil)
}

func (s *steady) Read(p []byte) (int, error) {
	n, err := s.ReadCloser.Read(p)
	s.come += n
	if s.come >= minProgress {
		s.come = 0
		s.watch.Reset(stallTimeout)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = s.why(err)
	}
	return n, err
}

func (s *steady) Close() error {
	defer s.stop()
	return s.ReadCloser.Close()
}
