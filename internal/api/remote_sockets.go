package api

import (
	"context"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"

	"github.com/coder/websocket"
	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/remotecopy"
)

// pathRemoteSocket is where a member passes on the WebSocket of a server in another cluster. The operation's ID follows.
const pathRemoteSocket = "/internal/remote-copies/"

// A remoteOperation describes one side of a copy between clusters.
type remoteOperation struct {
	project, description string
	resources            map[string][]string
	// peer is the operation to connect to. If it is nil, the other side connects.
	peer *api.RemoteOperation
	// release, if not nil, is called when the operation ends.
	release func(context.Context)
}

// runRemote starts the operation of a task. Its secrets are only in the response, since every client of the project can read
// the operation and its events.
func (s *Server) runRemote(c *call, view *raftstore.View, r remoteOperation, task remotecopy.Task) (reply, error) {
	run := func(ctx context.Context, op *operations.Op, open func(context.Context, string) (*websocket.Conn, error)) error {
		if r.release != nil {
			defer r.release(ctx)
		}
		ctx, distrust := s.whileTrusted(ctx, &c.caller)
		defer distrust()
		link := remotecopy.Link{Open: open, Mask: func(err error) error { return refusalOf(c.caller.maskHostPaths(err)) }}
		return task.Run(ctx, link, func(text string) { op.SetMetadata(map[string]any{"fs_progress": text}) })
	}
	if r.peer != nil {
		dialer, err := s.cfg.RemoteCopies.NewDialer(view.View, *r.peer, c.caller.requestor())
		if err != nil {
			return reply{}, err
		}
		return c.begunByCaller(s.cfg.Operations.RunIn(r.project, r.description, r.resources, true, func(ctx context.Context, op *operations.Op) error {
			return run(ctx, op, dialer.Open)
		}))
	}
	registered := make(chan map[string]*socket, 1)
	op, err := s.cfg.Operations.RunConnected(r.project, r.description, r.resources, nil, func(ctx context.Context, op *operations.Op) error {
		offered := <-registered
		defer s.sockets.withdraw(offered)
		ctx, end := s.cfg.Operations.Track(ctx, operations.Work{Description: op.Describe()})
		defer end()
		return run(ctx, op, func(ctx context.Context, name string) (*websocket.Conn, error) {
			select {
			case <-offered[name].there:
				return offered[name].conn, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
	})
	if err != nil {
		return reply{}, err
	}
	op.SetRequestor(c.caller.identity())
	shown := op.API()
	offered, secrets := s.sockets.offer(secretHolder(op.ID()), api.SocketControl, api.SocketData)
	registered <- offered
	maps.Copy(shown.Metadata, secrets)
	return accepted(shown), nil
}

// secretHolder is the owner of an operation's sockets that admit anyone with their secret. No caller has that identity.
func secretHolder(operation string) string { return "holder:" + operation }

// anySocket connects a stream of an operation: GET /1.0/operations/ID/websocket. An untrusted caller is a server in another
// cluster, and does not learn which operations exist.
func (s *Server) anySocket(c *call) (reply, error) {
	id := c.name("id")
	if s.sockets.has(c.param("secret"), secretHolder(id)) {
		return s.remoteSocket(c)
	}
	if c.caller.kind&trusted != 0 {
		return s.operationWebsocket(c)
	}
	view := s.cfg.Store.Local()
	if _, isLocal := s.cfg.Operations.Get(id); isLocal || uuid.Validate(id) != nil || c.param("secret") == "" || s.checkUpgrade(c.Request) != nil {
		return reply{}, api.NotAuthorized
	}
	if !s.limits.attempt(&c.caller) {
		return reply{}, api.Errorf(api.TooMany, "Too many connection attempts")
	}
	for m := range askAll(c.Context(), s, s.online(view), peer.Get[api.Operation](operationURL(id))) {
		return s.streamReply(c, s.socketProxy(c, m).ServeHTTP), nil
	}
	return reply{}, api.NotAuthorized
}

// remoteSocket connects a stream of a copy between clusters that this member handles: GET /internal/remote-copies/ID.
func (s *Server) remoteSocket(c *call) (reply, error) {
	if err := s.checkUpgrade(c.Request); err != nil {
		return reply{}, err
	}
	holder := secretHolder(c.name("id"))
	one, err := s.sockets.take(c.param("secret"), holder)
	if err != nil {
		return reply{}, api.NotAuthorized
	}
	exemptFromEviction(c.Context(), holder)
	return s.acceptSocket(one), nil
}

// socketProxy passes an untrusted caller's WebSocket on to m, where only the secret counts.
func (s *Server) socketProxy(c *call, m *state.Member) *httputil.ReverseProxy {
	proxy := s.proxy(c, m)
	proxy.Rewrite = func(p *httputil.ProxyRequest) {
		p.Out.URL = &url.URL{Scheme: "https", Host: m.Address, Path: pathRemoteSocket + c.name("id"), RawQuery: url.Values{"secret": {c.param("secret")}}.Encode()}
		p.Out.Host, p.Out.Header = "", http.Header{}
		for _, key := range []string{"Connection", "Upgrade", "Sec-WebSocket-Key", "Sec-WebSocket-Version"} {
			p.Out.Header.Set(key, p.In.Header.Get(key))
		}
	}
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode != http.StatusSwitchingProtocols {
			return api.NotAuthorized
		}
		exemptFromEviction(c.Context(), secretHolder(c.name("id")))
		return nil
	}
	proxy.ErrorHandler = func(w http.ResponseWriter, r *http.Request, _ error) { s.fail(w, r, api.NotAuthorized) }
	return proxy
}
