package remotecopy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/wait"
	"incusd/internal/server/operations"
	"incusd/internal/shared/bounded"
)

const (
	// connectTimeout is the time from the request to the completed greeting. Unused secrets expire after it.
	connectTimeout = 30 * time.Second
	// heartbeatInterval and silenceTimeout detect a dead peer. WebSocket pings would not pass a relaying client.
	heartbeatInterval = 5 * time.Second
	silenceTimeout    = 30 * time.Second
	// offerTimeout bounds the source's wait for its locks, and commitTimeout the target's work after the last byte.
	offerTimeout  = 5 * time.Minute
	commitTimeout = 30 * time.Minute
	// lingerTimeout bounds the wait for the peer's reaction to the end of the dialogue.
	lingerTimeout = 5 * time.Second

	// maxMessage bounds a control message, and maxText an error text of the peer, in bytes.
	maxMessage = 4 << 20
	maxText    = 2000
)

// A message follows the greeting on the control socket. One without fields is a heartbeat.
type message struct {
	// Offer is the source's first message.
	Offer *offer `json:"offer,omitempty"`
	// Digests is the target's answer to the offer of an instance, and then the source's answer to that.
	Digests *digests `json:"digests,omitempty"`
	// Committed is the target's last message: the copy is complete and on disk.
	Committed bool `json:"committed,omitempty"`
	// Intent accompanies Committed if the target's request shows that the transfer is a move, or that it is a copy.
	Intent string `json:"intent,omitempty"`
	// Error ends the dialogue.
	Error *api.Error `json:"error,omitempty"`
}

// A Link leads to the other server.
type Link struct {
	// Open returns the WebSocket with a name, by connecting to it or by waiting for the peer to do so.
	Open func(ctx context.Context, name string) (*websocket.Conn, error)
	// Mask removes from an error the details that the requestor may not see, since the peer may be the requestor's.
	Mask func(error) error
}

// A Task is one side of a validated copy.
type Task struct {
	role, kind string
	work       func(ctx context.Context, s *session) error
	// copies has the allowance of project. It is nil if that has no limit.
	copies  *allowance.Limiter
	project string
}

// Run carries out the dialogue, and blocks until both sides have finished, or one has failed. It returns nil only if the
// copy is on the target's disk, and the peer has released its locks or is unresponsive.
func (t Task) Run(ctx context.Context, link Link, progress func(string)) error {
	if t.copies != nil {
		queue := allowance.Queue{Length: allowance.MaxWaiters, Timeout: connectTimeout / 2} // the peer is waiting too
		release, err := t.copies.Take(allowance.WithQueue(ctx, queue), t.role+" "+t.project, 1, progress)
		if err != nil {
			return err
		}
		defer release()
	}
	s := &session{
		own: greeting{Versions: []int{version, versionWithDigests}, Role: t.role, Kind: t.kind}, link: link, progress: progress,
		greeted: make(chan struct{}), committed: make(chan struct{}), closed: make(chan struct{}),
		offers: make(chan *offer, 1), digests: make(chan *digests, 1),
	}
	work, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	s.abort = abort
	expiry := time.AfterFunc(connectTimeout, func() {
		abort(api.Errorf(api.Timeout, "Timed out waiting for the %s server to connect", s.peer()).
			WithHint("check that the servers can reach each other, or use --mode relay. For a copy to or from Incus, use incus export and incus import"))
	})
	defer expiry.Stop()

	var err error
	if s.control, err = link.Open(work, api.SocketControl); err != nil {
		return causeOr(work, err)
	}
	defer s.start()()
	if err = s.openData(work); err == nil {
		expiry.Stop()
		stop := context.AfterFunc(ctx, func() { s.report(causeOr(ctx, nil)) }) // the cleanup may take long
		err = t.work(work, s)
		stop()
	}
	return s.finish(work, err)
}

// causeOr returns the reason why ctx has ended, or else err.
func causeOr(ctx context.Context, err error) error {
	if err = cmp.Or(context.Cause(ctx), err); errors.Is(err, context.Canceled) {
		return operations.Canceled(api.Errorf(api.Unavailable, "The operation was cancelled").WithHint("repeat the command"))
	}
	return err
}

// A session is a connection to the other server.
type session struct {
	own      greeting
	link     Link
	progress func(string)
	// abort ends the context of the work.
	abort context.CancelCauseFunc

	control *websocket.Conn
	// data carries the transfer.
	data *dataStream

	// greeted is closed after a valid greeting, committed after the target's last message, and closed when the peer has
	// disconnected or gone silent.
	greeted, committed, closed chan struct{}
	offers                     chan *offer
	digests                    chan *digests
	foreign                    atomic.Bool
	reported                   sync.Once
	// hasDigests says that the peer supports versionWithDigests. It may be read once greeted is closed.
	hasDigests bool
	// failedFirst is set by fail.
	failedFirst bool
	// targetIntent is message.Intent. The source may read it once committed is closed.
	targetIntent string
	// onCommit, if set, is called on the source before either side succeeds.
	onCommit func(targetIntent string)
}

func (s *session) peer() string {
	if s.own.Role == roleSource {
		return roleTarget
	}
	return roleSource
}

// start greets the peer, and serves the control socket until stop is called. stop closes both sockets.
func (s *session) start() (stop func()) {
	s.control.SetReadLimit(maxMessage)
	greeting := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(s.closed)
		s.receive()
	})
	wg.Go(func() {
		_ = s.write(s.own.encode()) // receive notices a broken connection
		close(greeting)
		s.sendHeartbeats()
	})
	<-greeting
	return func() {
		s.control.CloseNow()
		if s.data != nil {
			s.data.socket.CloseNow()
		}
		wg.Wait()
	}
}

// openData connects the data socket, and waits for the greeting. Incus sends nothing before both sockets are connected.
func (s *session) openData(ctx context.Context) error {
	socket, err := s.link.Open(ctx, api.SocketData)
	if err != nil {
		return err
	}
	s.data = &dataStream{mask: s.link.Mask, socket: socket, conn: websocket.NetConn(ctx, socket, websocket.MessageBinary)}
	select {
	case <-s.greeted:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *session) sendHeartbeats() {
	select {
	case <-s.greeted:
	case <-s.closed:
		return
	}
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			_ = s.send(message{})
		case <-s.closed:
			return
		}
	}
}

func (s *session) send(m message) error {
	data, err := json.Marshal(m)
	switch {
	case err != nil:
		return err
	case len(data) > maxMessage:
		return api.Errorf(api.TooLarge, "The configuration of the snapshots exceeds %d MiB", maxMessage>>20).
			WithHint("omit the snapshots with --instance-only or --volume-only, or delete those that are not needed")
	}
	if s.write(data) != nil {
		return s.errLost()
	}
	return nil
}

// write and read do not use the context of the work, because its end would close the socket before the error is sent.
func (s *session) write(data []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), silenceTimeout)
	defer cancel()
	return s.control.Write(ctx, websocket.MessageBinary, data)
}

func (s *session) read() ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), silenceTimeout)
	defer cancel()
	_, data, err := s.control.Read(ctx)
	return data, err
}

// receive reads the control socket until it is closed. It aborts the work at the first error.
func (s *session) receive() {
	handle := s.handleGreeting
	for {
		data, err := s.read()
		if err != nil {
			s.abort(s.errLost())
			return
		}
		if err := handle(data); err != nil {
			s.abort(err)
			handle = func([]byte) error { return err }
		} else {
			handle = s.handleMessage
		}
	}
}

func (s *session) handleGreeting(data []byte) error {
	peer, ok := parseGreeting(data)
	if !ok {
		s.foreign.Store(true)
		return errForeign()
	}
	err := s.own.check(peer)
	if err == nil {
		s.hasDigests = slices.Contains(peer.Versions, versionWithDigests)
		close(s.greeted)
	}
	return err
}

func (s *session) handleMessage(data []byte) error {
	var m message
	switch err := bounded.Unmarshal(data, &m, 16*maxMessage); {
	case err != nil:
		return s.errInvalid("%.200v", err)
	case m.Error != nil:
		return s.peerError(m.Error)
	case m.Committed && !wait.IsClosed(s.committed):
		if s.own.Role == roleSource {
			s.targetIntent = m.Intent
		}
		close(s.committed)
	case m.Offer != nil && len(s.offers) == 0:
		s.offers <- m.Offer
	case m.Digests != nil && len(s.digests) == 0:
		s.digests <- m.Digests
	}
	return nil
}

// awaitOffer returns the source's validated offer.
func (s *session) awaitOffer(ctx context.Context) (*offer, error) {
	select {
	case o := <-s.offers:
		if err := o.check(s.own.Kind); err != nil {
			return nil, s.errInvalid("%v", err)
		}
		return o, nil
	case <-time.After(offerTimeout):
		return nil, api.Errorf(api.Timeout, "The source server did not start the transfer within %s", offerTimeout)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// finish exchanges the outcome of the work, whose locks have been released, and returns it.
func (s *session) finish(ctx context.Context, err error) error {
	switch {
	case err == nil && s.own.Role == roleTarget:
		_ = s.send(message{Committed: true, Intent: s.targetIntent}) // the copy exists even if the source does not learn of it
		linger(s.closed)
		return nil
	case err == nil:
		if err = s.awaitCommit(ctx); err == nil {
			return nil
		}
	case s.failedFirst:
		linger(s.closed)
		return err
	case s.data != nil && s.data.broken.Load():
		linger(ctx.Done()) // the cause arrives on the control socket
		err = s.errLost()
	}
	err = causeOr(ctx, err)
	if !errors.As(err, new(reportedError)) {
		s.report(err)
		linger(s.closed)
	}
	return err
}

func (s *session) awaitCommit(ctx context.Context) error {
	select {
	case <-s.committed:
	case <-ctx.Done():
	case <-time.After(commitTimeout):
	}
	if wait.IsClosed(s.committed) {
		if s.onCommit != nil {
			s.onCommit(s.targetIntent)
		}
		return nil
	}
	return api.Errorf(api.OutcomeUnknown, "The target server did not confirm the copy within %s", commitTimeout)
}

func linger(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(lingerTimeout):
	}
}

// fail tells the peer of an error before the work has cleaned up, unless the peer or the connection has caused it.
func (s *session) fail(ctx context.Context, err error) {
	s.failedFirst = ctx.Err() == nil && !s.data.broken.Load()
	if s.failedFirst {
		s.report(err)
	}
}

// report sends the first error of this side to the peer.
func (s *session) report(err error) {
	s.reported.Do(func() {
		if s.foreign.Load() { // an older Incus takes the first greeting for a header
			_ = s.write(s.own.encode())
			return
		}
		_ = s.send(message{Error: api.AsError(s.link.Mask(err))})
	})
}

// A reportedError has come from the peer.
type reportedError struct{ error }

func (e reportedError) Unwrap() error { return e.error }

func (s *session) peerError(e *api.Error) error {
	e = sanitize(e)
	return reportedError{api.Errorf(e.Reason, "Error on the %s server: %s", s.peer(), e.Message).WithHint("%s", e.Hint)}
}

// sanitize returns an untrusted error with a known reason and printable texts.
func sanitize(e *api.Error) *api.Error {
	reason := e.Reason
	if !slices.Contains(api.Reasons(), reason) {
		reason = api.Internal
	}
	return api.Errorf(reason, "%s", printable(e.Message)).WithHint("%s", printable(e.Hint))
}

// printable bounds an untrusted text, and removes its control characters.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text[:min(len(text), maxText)])
}

func (s *session) errLost() error {
	lost := api.Errorf(api.Unavailable, "The connection to the %s server was lost", s.peer())
	if !wait.IsClosed(s.greeted) {
		return api.Errorf(api.Unavailable, "%s before the transfer began. If that server runs Incus, use incus export and incus import", lost.Message)
	}
	return lost.WithHint("check both servers and the network between them, then repeat the command")
}

func (s *session) errInvalid(format string, args ...any) error {
	return api.Errorf(api.BadRequest, "Invalid message from the %s server: "+format, append([]any{s.peer()}, args...)...).
		WithHint("upgrade both servers, or use incus export and incus import")
}
