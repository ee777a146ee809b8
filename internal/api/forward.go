package api

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// forwardTimeout limits the wait for the beginning of another member's answer. It is a little longer than the
	// other member may take, so that that member's own error arrives.
	forwardTimeout = callTimeout + 2*time.Second
)

// target returns the member that target= names; nil if that is this member, or if there is no target=.
func (s *Server) target(c *call) (*state.Member, error) {
	name := c.param("target")
	if name == "" {
		return nil, nil
	}
	view, err := s.viewFor(c)
	if err != nil {
		return nil, err
	}
	if name == unclusteredName && !view.Cluster().Enabled {
		return nil, nil
	}
	return s.other(c, view, name)
}

// other returns the member called name, which must be online to answer c; nil if it is this member.
func (s *Server) other(c *call, view *raftstore.View, name string) (*state.Member, error) {
	m, err := view.FindMember(name)
	switch {
	case err != nil:
		return nil, err
	case m.ID == s.cfg.Store.ID():
		return nil, nil
	case c.caller.forwarded:
		return nil, api.Errorf(api.Unavailable, "Request for cluster member %q was forwarded to the wrong member", name)
	case m.Offline:
		return nil, api.Errorf(api.MemberOffline, "Cluster member %q is offline", name).WithDetail(api.NotForwarded)
	}
	return m, nil
}

// remoteMember returns the member with an ID; nil if that is this member, or if there is none.
func (s *Server) remoteMember(c *call, view *raftstore.View, id string) (*state.Member, error) {
	if m, ok := view.Member(id); ok && m.ID != s.cfg.Store.ID() {
		return s.other(c, view, m.Name)
	}
	return nil, nil
}

// forward lets m answer a call, and passes the answer on unchanged. Headers tell m who the original caller is.
func (s *Server) forward(c *call, m *state.Member) reply {
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		silent := time.AfterFunc(forwardTimeout, func() { cancel(context.DeadlineExceeded) })
		defer silent.Stop()
		proxy := s.proxy(c, m)
		modify := proxy.ModifyResponse
		proxy.ModifyResponse = func(r *http.Response) error {
			silent.Stop() // the answer has begun; how long it takes depends on the client that reads it
			return modify(r)
		}
		r = r.WithContext(ctx)
		r.Body, r.ContentLength = c.Body, c.ContentLength // a handler may have read and replaced it
		proxy.ServeHTTP(s.withWriteDeadlines(w), r)
	}}
}

// forwardLongRunning is forward for an answer that may take as long as the caller wants to wait. It ends when this
// server closes or does not trust the caller any more.
func (s *Server) forwardLongRunning(c *call, m *state.Member) reply {
	return s.streamReply(c, func(w http.ResponseWriter, r *http.Request) {
		r.Body, r.ContentLength = c.Body, c.ContentLength // a handler may have read and replaced it
		s.proxy(c, m).ServeHTTP(w, r)
	})
}

// forwardQueued is forwardLongRunning for an import or export, which may wait for the allowance of its project. It counts as
// work, because a stop of this member would end the transfer too.
func (s *Server) forwardQueued(c *call, m *state.Member) reply {
	return s.asWork("Relaying a transfer", s.streamReply(c, func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(peer.Queued(r.Context()))
		r.Body, r.ContentLength = c.Body, c.ContentLength
		s.proxy(c, m).ServeHTTP(w, r)
	}))
}

func (s *Server) proxy(c *call, m *state.Member) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Transport:     s.cfg.Peer(m),
		FlushInterval: -1,
		ErrorLog:      slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "https", Host: m.Address})
			p.Out.URL.RawQuery = p.In.URL.RawQuery
			maps.Copy(p.Out.Header, c.behalf())
		},
		ModifyResponse: func(r *http.Response) error {
			c.caller.record.Drop() // the other member has recorded the call
			r.Header.Del("Date")   // a page dates its bearer tokens by this header, and this member verifies them
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			refusal := api.AsError(unreachable(m, err))
			if r.Method != http.MethodGet && r.Method != http.MethodHead {
				refusal = refusal.WithHint("%s; it may have received the request, so check the result before you retry", refusal.NextStep())
			}
			c.caller.record.End(api.OutcomeUnknown)
			s.fail(w, r, refusal)
		},
	}
}

// behalf returns the headers that tell another member who the original caller is.
func (c *call) behalf() http.Header {
	h := http.Header{}
	h.Set(headerForwardedAddress, c.caller.address)
	h.Set(headerForwardedUsername, c.caller.username)
	h.Set(headerForwardedProtocol, c.caller.reportedProtocol())
	h.Set(headerForwardedHost, c.Host)
	// If the other member does not know this one, it must refuse, and not answer as it answers untrusted clients.
	h.Set(headerAuthenticated, "true")
	h.Set(headerForwardedUntil, c.caller.until().Format(time.RFC3339)) // the zero time means "not known"
	return h
}

// unreachable returns the error about a member that did not answer.
func unreachable(m *state.Member, err error) error {
	return api.Errorf(api.MemberOffline, "Cluster member %q is not responding: %v", m.Name, err).WithDetail(api.NotForwarded)
}

// online lists the other members that are not known to be offline.
func (s *Server) online(view *raftstore.View) []*state.Member {
	if !view.Cluster().Enabled {
		return nil
	}
	own := s.cfg.Store.ID()
	return collect.Filter(view.Members(), func(m *state.Member) bool { return m.ID != own && !m.Offline })
}

// runRemotely starts an operation on another member on behalf of the caller, and waits for its end.
func (s *Server) runRemotely(ctx context.Context, c *call, m *state.Member, method, path string, body any) error {
	start := peer.Call{Method: method, Address: m.Address, Path: path, Agent: peer.Agent, Header: c.behalf(), Body: body}
	var op api.Operation
	err := peer.Do(ctx, s.cfg.Peer(m), start, &op)
	if err == nil {
		err = peer.AwaitOperation(ctx, s.cfg.Peer, m, op, nil)
	}
	if silent, ok := errors.AsType[*peer.ConnectionError](err); ok {
		return unreachable(m, silent.Err)
	}
	return err
}
