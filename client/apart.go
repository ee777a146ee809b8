package client

import (
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync/atomic"

	"incusd/api"
)

// A remoteTransport sends a request to the next address if the server that answers takes no part in the cluster any
// more: it was removed, or a recovery has shut it out. Such a server has not carried out the request.
// Neither has a member without a quorum; see retryWithQuorum.
type remoteTransport struct {
	*http.Transport
	dialer *remoteDialer
	// hasMembers is set once Remote.Members was called.
	hasMembers atomic.Bool
	// bypassed is the first address whose member was left for lack of a quorum; nil if there is none.
	bypassed atomic.Pointer[string]
}

// An apartServer is a server that was skipped for one request.
type apartServer struct {
	address string
	why     error
}

func (t *remoteTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	var skipped []apartServer
	body := req.Body
	for {
		resp, address, err := t.send(t.Transport, req, body)
		if err != nil {
			return nil, err
		}
		why := apart(resp)
		if why == nil {
			t.dialer.tell(skipped)
			return t.retryWithQuorum(req, resp, address)
		}
		if body, err = again(req); err != nil || !t.dialer.leaveOut(address, why) {
			return resp, nil
		}
		skipped = append(skipped, apartServer{address, why})
		t.CloseIdleConnections()
	}
}

// send makes one attempt with a request body, and returns the address to which it has gone. It also asks for the members'
// addresses, until a server has sent them.
func (t *remoteTransport) send(via http.RoundTripper, req *http.Request, body io.ReadCloser) (*http.Response, string, error) {
	var attempt *http.Request
	var address string
	// net/http calls GotConn in this goroutine, before it writes the request.
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		if conn, ours := info.Conn.(*remoteConn); ours {
			address = conn.address
		}
		if t.isStandIn(address) && attempt.Header.Get(api.StandInHeader) == "" {
			attempt.Header.Set(api.StandInHeader, "1")
		}
	}}
	attempt = req.Clone(httptrace.WithClientTrace(req.Context(), trace))
	attempt.Body = body
	wantsMembers := t.dialer.Members != nil && !t.hasMembers.Load()
	if wantsMembers {
		attempt.Header.Set(api.MembersHeader, "1")
	}
	resp, err := sendOrDiscard(via, attempt)
	if err != nil {
		return nil, address, err
	}
	if list := resp.Header.Get(api.MembersHeader); wantsMembers && list != "" && t.hasMembers.CompareAndSwap(false, true) {
		t.dialer.Members(strings.Split(list, ","))
	}
	return resp, address, nil
}

// isStandIn reports whether the member at address answers in place of the one that the user has named.
func (t *remoteTransport) isStandIn(address string) bool {
	bypassed := t.bypassed.Load()
	return slices.Contains(t.dialer.StandIns, address) || bypassed != nil && *bypassed != address
}

// again returns the body of req, to be sent once more. It fails if the body can be sent only once.
func again(req *http.Request) (io.ReadCloser, error) {
	switch {
	case req.Body == nil || req.Body == http.NoBody:
		return req.Body, nil
	case req.GetBody == nil:
		return nil, http.ErrBodyReadAfterClose
	}
	return req.GetBody()
}

// A remoteConn knows to which of the remote's addresses it leads.
type remoteConn struct {
	net.Conn
	address string
}

// CloseWrite serves the connections of DialInstance.
func (c *remoteConn) CloseWrite() error { return closeWrite(c.Conn) }

// apart returns why the server that has answered takes no part in the cluster; nil if it does. It reads the body of such an
// answer, and replaces it so that it can be read again.
func apart(resp *http.Response) error {
	if resp.Header.Get(api.HeaderOutcast) == "" {
		return nil
	}
	return peekRefusal(resp)
}

// leaveOut skips the server at address from then on. If there is no other server, it returns false, and the next
// request tries all of them again.
func (d *remoteDialer) leaveOut(address string, why error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.apart == nil {
		d.apart = make(map[string]error)
	}
	d.apart[address] = why
	if address != "" && len(d.apart) < len(d.Addresses) {
		return true
	}
	d.apart = nil
	return false
}

func (d *remoteDialer) leftOut(address string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.apart[address]
}

// forgive lets the next connection try all addresses again, because a server may have come back to the cluster.
func (d *remoteDialer) forgive() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.apart = nil
}

func (d *remoteDialer) tell(skipped []apartServer) {
	for _, s := range skipped {
		if d.LeftOut != nil {
			d.LeftOut(s.address, s.why)
		}
	}
}
