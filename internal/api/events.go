package api

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/server/events"
)

const (
	// pingInterval is how often a listener is pinged. Clients of Incus give up a connection that was silent for 30 s.
	pingInterval = 10 * time.Second
	// pongTimeout is how long a listener may take to answer a ping: two more pings.
	pongTimeout = 2 * pingInterval
	// closeTimeout is how long a listener may take to answer the end of a connection.
	closeTimeout = time.Second
	// eventTimeout is how long it may take to write one event.
	eventTimeout = 5 * time.Second
)

// eventTypes says for each type of events which callers may listen to it. Events about access lists are never sent,
// but clients may ask for them.
var eventTypes = map[string]Callers{
	api.EventLogging:   administrators,
	api.EventOperation: trusted,
	api.EventLifecycle: trusted,
	"network-acl":      administrators,
}

// eventsGet sends events as they happen, over a WebSocket: GET /1.0/events.
func (s *Server) eventsGet(c *call) (reply, error) {
	scope, err := c.projects()
	if err != nil {
		return reply{}, err
	}
	if view := s.cfg.Store.Local(); view.Loaded() && !scope.all {
		if _, ok := view.Project(scope.name); !ok {
			return reply{}, api.Errorf(api.NotFound, "Project not found")
		}
	}
	types, err := wantedEvents(c)
	if err != nil {
		return reply{}, err
	}
	if err := s.checkUpgrade(c.Request); err != nil {
		return reply{}, err
	}
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		leave, err := s.stream()
		if err != nil {
			s.fail(w, r, err)
			return
		}
		defer leave()
		// The subscription comes before the upgrade, so that a connected client misses no event.
		subscription := s.cfg.Events.Subscribe(types, scope.name, scope.all)
		defer subscription.Close()
		// The request's context ends when this function returns.
		s.stayRegistered(r.Context())
		conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}) // the origin was checked
		if err != nil {
			s.cfg.Log.Debug("event listener failed", slog.String("address", c.caller.address), slog.Any("err", err))
			return // Accept has answered
		}
		err = s.sendEvents(r.Context(), conn, subscription, &c.caller)
		s.cfg.Log.Debug("event listener left", slog.String("address", c.caller.address), slog.Any("err", err))
	}}, nil
}

// wantedEvents returns the types in type=, or all types that the caller may see.
func wantedEvents(c *call) ([]string, error) {
	text := c.param("type")
	if text == "" {
		var all []string
		for kind, who := range eventTypes {
			if who&c.caller.kind != 0 {
				all = append(all, kind)
			}
		}
		slices.Sort(all)
		return all, nil
	}
	types := strings.Split(text, ",")
	for _, kind := range types {
		who, ok := eventTypes[kind]
		if !ok {
			return nil, api.Errorf(api.BadRequest, "%q isn't a supported event type", kind)
		}
		if who&c.caller.kind == 0 {
			return nil, api.Errorf(api.NotAuthorized, "Certificate is restricted")
		}
	}
	return types, nil
}

// checkUpgrade refuses what websocket.Accept would refuse. Accept does not know the protocol's envelopes, and breaks
// the stream over HTTP/2.
func (s *Server) checkUpgrade(r *http.Request) error {
	key, err := base64.StdEncoding.DecodeString(r.Header.Get("Sec-WebSocket-Key"))
	if r.ProtoMajor != 1 || r.Method != http.MethodGet || !hasToken(r.Header, "Connection", "Upgrade") || !hasToken(r.Header, "Upgrade", "websocket") ||
		r.Header.Get("Sec-WebSocket-Version") != "13" || err != nil || len(key) != 16 {
		return api.Errorf(api.BadRequest, "Events require a WebSocket upgrade (HTTP/1.1, WebSocket version 13)")
	}
	if origin := r.Header.Get("Origin"); origin != "" && !s.allowsListener(origin, r.Host) {
		return api.Errorf(api.NotAuthorized, "Origin %q is not allowed to subscribe to events", origin).
			WithHint("allow it: incus config set core.https_allowed_websocket_origin=ORIGIN")
	}
	return nil
}

// hasToken reports whether a header, which is a list, contains token.
func hasToken(h http.Header, key, token string) bool {
	for _, line := range h.Values(key) {
		for item := range strings.SplitSeq(line, ",") {
			if strings.EqualFold(strings.TrimSpace(item), token) {
				return true
			}
		}
	}
	return false
}

// allowsListener reports whether pages of an origin may open a WebSocket. Allowed are pages of this host, and those
// that the configuration names, by host or by scheme and host. The names may have wildcards as in path.Match.
func (s *Server) allowsListener(origin, host string) bool {
	u, err := url.Parse(origin)
	if err != nil {
		return false
	}
	if strings.EqualFold(u.Host, host) {
		return true
	}
	list := config.Get(s.settings(), "core.https_allowed_websocket_origin")
	patterns := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		target := u.Host
		if strings.Contains(pattern, "://") {
			target = u.Scheme + "://" + u.Host
		}
		matched, err := path.Match(strings.ToLower(pattern), strings.ToLower(target))
		return err == nil && matched
	})
}

// tooSlow is the reason for closing a stream whose queue is full. The client of release 0.5.0 recognizes its first two words.
const tooSlow = "too slow: more than 1000 events were queued"

// sendEvents sends events until the listener leaves, is too slow or not trusted any more, or the server closes.
func (s *Server) sendEvents(ctx context.Context, conn *websocket.Conn, subscription *events.Subscription, listener *caller) error {
	defer conn.CloseNow()
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	ctx, cancel := context.WithCancelCause(conn.CloseRead(ctx))
	defer cancel(nil)
	pinged := make(chan struct{})
	go func() {
		defer close(pinged)
		cancel(keepAlive(ctx, conn))
	}()
	defer func() { cancel(nil); <-pinged }()

	recheck := time.NewTicker(pingInterval) // certificates also expire by the clock
	defer recheck.Stop()
	for {
		view := s.cfg.Store.Local()
		if !listener.isStillAuthorized(view, s.cfg.Now()) {
			return closeGracefully(conn, hangUp, websocket.StatusPolicyViolation, "not authorized any more")
		}
		select {
		case e, open := <-subscription.C():
			if !open {
				return closeGracefully(conn, hangUp, websocket.StatusTryAgainLater, tooSlow)
			}
			if !listener.mayReceive(e) {
				continue
			}
			// The event may have waited in the queue, and the listener may have lost its permissions meanwhile.
			if !listener.isStillAuthorized(s.cfg.Store.Local(), s.cfg.Now()) {
				return closeGracefully(conn, hangUp, websocket.StatusPolicyViolation, "not authorized any more")
			}
			if err := send(ctx, conn, listener.maskEvent(e)); err != nil {
				return err
			}
		case <-view.WatchMembers(): // this also reports changes of certificates
		case <-recheck.C:
		case <-s.closing.Done():
			return closeGracefully(conn, hangUp, websocket.StatusGoingAway, "Incus is shutting down")
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// closeGracefully tells a listener why the connection ends. If the listener does not answer in time, hangUp ends the
// connection.
func closeGracefully(conn *websocket.Conn, hangUp func(), code websocket.StatusCode, why string) error {
	deadline := time.AfterFunc(closeTimeout, hangUp)
	defer deadline.Stop()
	return conn.Close(code, why)
}

// keepAlive pings the listener until it does not answer or ctx ends.
func keepAlive(ctx context.Context, conn *websocket.Conn) error {
	ticker := time.NewTicker(pingInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			ping, cancel := context.WithTimeout(ctx, pongTimeout)
			err := conn.Ping(ping)
			cancel()
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func send(ctx context.Context, conn *websocket.Conn, e api.Event) error {
	data, err := json.Marshal(e)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	return conn.Write(ctx, websocket.MessageText, data)
}

// mayReceive reports whether the caller may get an event. A caller who is not an administrator gets only lifecycle
// events about its projects and about what is in them, and those of operations there. Events of the cluster also carry
// the name of the default project. So a lifecycle event is sent only if its source can be read and belongs to a project,
// and that of an operation only if it is no token, whose secret is in it. Streams of
// commands have secrets, too, but only the client that has begun the command may connect to them.
func (c *caller) mayReceive(e api.Event) bool {
	if c.admin() {
		return true
	}
	if e.Project == "" || c.mayUse(e.Project) != nil {
		return false
	}
	var info struct{ Source, Class string }
	if json.Unmarshal(e.Metadata, &info) != nil {
		return false
	}
	return e.Type == api.EventLifecycle && isOfProject(info.Source) || e.Type == api.EventOperation && info.Class != api.OperationClassToken
}
