package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
)

// maxEvent limits the size of one event, in bytes. The largest events are about operations with the progress of many
// parts.
const maxEvent = 1 << 20

// silenceLimit is after how much silence the client gives up a server. A working server sends three pings in that
// time.
const silenceLimit = 30 * time.Second

// Events is an open stream of events.
type Events struct {
	conn *websocket.Conn
	// silence breaks the stream when it fires. Everything that the server sends resets it.
	silence *time.Timer
	broken  atomic.Bool
}

// Events subscribes to the events of the given types (of all types if there are none) in the client's project. When
// it returns, the subscription is active, and no later event is missed. It fails with the server's refusal.
func (c *Client) Events(ctx context.Context, types ...string) (*Events, error) {
	return c.events(ctx, url.Values{}, types)
}

// AllEvents subscribes to the events of all projects, like Events.
func (c *Client) AllEvents(ctx context.Context, types ...string) (*Events, error) {
	return c.events(ctx, everywhere(true), types)
}

func (c *Client) events(ctx context.Context, query url.Values, types []string) (*Events, error) {
	if len(types) > 0 {
		query.Set("type", strings.Join(types, ","))
	}
	e := &Events{}
	conn, err := c.socket(ctx, c.path(query, "events"), func() { e.silence.Reset(silenceLimit) })
	if err != nil {
		return nil, err
	}
	conn.SetReadLimit(maxEvent)
	e.conn = conn
	e.silence = time.AfterFunc(silenceLimit, func() {
		e.broken.Store(true)
		conn.CloseNow()
	})
	return e, nil
}

// socket opens a websocket. It calls pinged for each ping of the server; pings are read only together with messages. If
// the server refuses the websocket, socket returns the refusal.
func (c *Client) socket(ctx context.Context, path string, pinged func()) (*websocket.Conn, error) {
	// Only the handshake has a time limit; the stream stays open until it is closed.
	dialCtx, cancel := context.WithTimeoutCause(ctx, c.opts.Timeout, &silentError{c.opts.Timeout})
	defer cancel()
	header := c.opts.Header.Clone()
	if header == nil {
		header = http.Header{}
	}
	header.Set("User-Agent", c.opts.UserAgent)
	refused := &refusalKeeper{RoundTripper: c.http.Transport}
	conn, resp, err := websocket.Dial(dialCtx, c.base.String()+path, &websocket.DialOptions{
		HTTPClient: &http.Client{Transport: refused, CheckRedirect: c.http.CheckRedirect},
		HTTPHeader: header,
		OnPingReceived: func(context.Context, []byte) bool {
			pinged()
			return true
		},
	})
	if err == nil {
		return conn, nil
	}
	if resp == nil {
		return nil, c.noAnswer(dialCtx, false, err)
	}
	if _, refusal := parseReply(resp, refused.body); refusal != nil {
		return nil, refusal
	}
	return nil, api.Errorf(reasonOf(resp.StatusCode), "open a stream: %s", resp.Status).WithCode(resp.StatusCode)
}

// A refusalKeeper keeps the whole answer of a server that refuses the stream. The websocket package keeps only the
// first kilobyte.
type refusalKeeper struct {
	http.RoundTripper
	body []byte
}

func (k *refusalKeeper) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := k.RoundTripper.RoundTrip(req)
	if err != nil || resp.StatusCode == http.StatusSwitchingProtocols {
		return resp, err
	}
	defer resp.Body.Close()
	if k.body, err = io.ReadAll(io.LimitReader(resp.Body, maxEvent)); err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(k.body))
	return resp, nil
}

// Next blocks until the next event arrives, the stream ends or ctx ends. After any error, also that of ctx, the
// stream cannot be used any more. The server's pings are read only inside Next, so a caller must call it all the time
// while the stream is open.
func (e *Events) Next(ctx context.Context) (api.Event, error) {
	_, data, err := e.conn.Read(ctx)
	if err != nil {
		return api.Event{}, e.whyEnded(ctx, err)
	}
	e.silence.Reset(silenceLimit)
	var event api.Event
	if err := json.Unmarshal(data, &event); err != nil {
		return api.Event{}, fmt.Errorf("read event: %w", err)
	}
	return event, nil
}

// whyEnded returns the reason for the end of the stream. A server that ends a stream says why.
func (e *Events) whyEnded(ctx context.Context, err error) error {
	var farewell websocket.CloseError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case e.broken.Load():
		return api.Errorf(api.Unavailable, "The event stream was interrupted: no data from the server for %v", silenceLimit)
	case !errors.As(err, &farewell) || farewell.Reason == "":
		return api.Errorf(api.Unavailable, "The event stream was interrupted: %v", err)
	case farewell.Code == websocket.StatusGoingAway:
		return api.Errorf(api.ShuttingDown, "The server closed the event stream: %s", farewell.Reason)
	case farewell.Code == websocket.StatusTryAgainLater:
		return api.Errorf(api.TooMany, "The server closed the event stream: %s", farewell.Reason)
	}
	return api.Errorf(api.NotAuthorized, "The server closed the event stream: %s", farewell.Reason)
}

// Close ends the stream without waiting for the server.
func (e *Events) Close() error {
	e.silence.Stop()
	return e.conn.CloseNow()
}
