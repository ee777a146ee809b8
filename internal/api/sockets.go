package api

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
)

// connectTimeout is how long a client may take to connect the next WebSocket of an operation.
const connectTimeout = 10 * time.Second

// sockets holds the WebSockets of this member's operations, to which clients connect with a secret.
type sockets struct {
	mu      sync.Mutex
	offered map[string]*socket // by secret
}

// A socket is one WebSocket of an operation. Only the client that started the operation may connect to it, and only
// once.
type socket struct {
	secret, owner string
	there         chan struct{} // closed when conn is set
	conn          *websocket.Conn
	done          chan struct{} // closed when the operation has ended
	end           sync.Once
}

// offer registers sockets with these names. It returns them, and their secrets.
func (s *sockets) offer(owner string, names ...string) (map[string]*socket, map[string]any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.offered == nil {
		s.offered = map[string]*socket{}
	}
	offered, secrets := map[string]*socket{}, map[string]any{}
	for _, name := range names {
		secret := make([]byte, 32)
		_, _ = rand.Read(secret) // it never fails
		one := &socket{secret: hex.EncodeToString(secret), owner: owner, there: make(chan struct{}), done: make(chan struct{})}
		offered[name], secrets[name] = one, one.secret
		s.offered[one.secret] = one
	}
	return offered, secrets
}

// has reports whether take would succeed.
func (s *sockets) has(secret, owner string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	one, ok := s.offered[secret]
	return ok && one.owner == owner
}

// take returns the socket with that secret. A secret can be used only once.
func (s *sockets) take(secret, owner string) (*socket, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	one, ok := s.offered[secret]
	switch {
	case !ok:
		return nil, api.Errorf(api.NotAuthorized, "The secret does not match any pending WebSocket of this operation")
	case one.owner != owner:
		return nil, api.Errorf(api.NotAuthorized, "Requestor mismatch")
	}
	delete(s.offered, secret)
	return one, nil
}

// withdraw unregisters and closes sockets.
func (s *sockets) withdraw(all map[string]*socket) {
	s.mu.Lock()
	for _, one := range all {
		delete(s.offered, one.secret)
	}
	s.mu.Unlock()
	for _, one := range all {
		one.close()
	}
}

func (s *socket) close() { s.end.Do(func() { close(s.done) }) }

// keepAlive pings a client, so that no proxy or NAT gateway drops the idle connection.
func (s *socket) keepAlive(ctx context.Context) {
	ticker := time.NewTicker(pingInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.done:
			return
		case <-ctx.Done():
			return
		}
		select {
		case <-s.there:
			short, cancel := context.WithTimeout(ctx, eventTimeout)
			_ = s.conn.Ping(short) // a client that is only slow stays
			cancel()
		default:
		}
	}
}

// connected waits until all data sockets of a command are connected. Clients connect them one after the other, each with its own
// handshakes, so every socket restarts the timeout.
func connected(ctx context.Context, streams map[string]*socket) (map[string]*websocket.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	arrived := make(chan string, len(streams))
	for name, one := range streams {
		go func() {
			select {
			case <-one.there:
				arrived <- name
			case <-ctx.Done():
			}
		}()
	}
	required := maps.Clone(streams)
	if len(streams) > 2 { // without a terminal, a client need not connect it
		delete(required, streamControl)
	}
	timeout := time.AfterFunc(connectTimeout, cancel)
	defer timeout.Stop()
	conns := map[string]*websocket.Conn{}
	for len(conns) < len(required) {
		select {
		case name := <-arrived:
			timeout.Reset(connectTimeout)
			if one, ok := required[name]; ok {
				conns[name] = one.conn
			}
		case <-ctx.Done():
			return nil, api.Errorf(api.Timeout, "Timed out waiting for websockets to connect")
		}
	}
	return conns, nil
}

// awaitClosed waits for done, but not longer than limit.
func awaitClosed(ctx context.Context, done <-chan struct{}, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// operationWebsocket connects a client to a stream of an operation: GET /1.0/operations/ID/websocket.
func (s *Server) operationWebsocket(c *call) (reply, error) {
	secret := c.param("secret")
	if secret == "" {
		return reply{}, api.Errorf(api.BadRequest, "missing secret")
	}
	f, _, err := s.findOperation(c)
	switch {
	case err != nil:
		return reply{}, err
	case f.at == nil && f.token != nil:
		return reply{}, api.Errorf(api.BadRequest, "Only websocket operations can be connected")
	}
	if err := s.checkUpgrade(c.Request); err != nil {
		return reply{}, err
	}
	if f.at != nil {
		c.Header.Del("Origin") // it may name this member, which the other one would refuse
		return s.forwardLongRunning(c, f.at), nil
	}
	one, err := s.sockets.take(secret, c.caller.identity())
	if err != nil {
		return reply{}, err
	}
	return s.acceptSocket(one), nil
}

// acceptSocket upgrades the request, and keeps the connection open until the socket is withdrawn.
func (s *Server) acceptSocket(one *socket) reply {
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		leave, err := s.stream()
		if err != nil {
			s.fail(w, r, err)
			return
		}
		defer leave()
		conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}) // the origin was checked
		if err != nil {
			return // Accept has answered
		}
		defer conn.CloseNow()
		conn.SetReadLimit(-1) // messages are passed on while they arrive
		one.conn = conn
		close(one.there)
		<-one.done
		_ = conn.Close(websocket.StatusNormalClosure, "")
	}}
}
