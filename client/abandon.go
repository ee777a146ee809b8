package client

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
)

// Arguments of net.TCPConn.SetLinger: what the system does with unsent bytes when a socket is closed.
const (
	discardUnsent = 0
	deliverUnsent = -1
)

// A discardingTransport sends its requests with sendOrDiscard.
type discardingTransport struct{ *http.Transport }

func (t discardingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return sendOrDiscard(t.Transport, req)
}

// sendOrDiscard makes one request. If the request is a change, and is canceled or the process exits before the response, the system
// discards its unsent bytes. TCP would otherwise deliver them when a broken link works again, possibly after later changes.
func sendOrDiscard(via http.RoundTripper, req *http.Request) (*http.Response, error) {
	if req.Method == http.MethodGet || req.Method == http.MethodHead {
		return via.RoundTrip(req)
	}
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		conn = info.Conn
		setLinger(conn, discardUnsent)
	}}
	resp, err := via.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	if err == nil {
		setLinger(conn, deliverUnsent) // the connection may later carry a stream, which must not lose its end
	}
	return resp, err
}

// setLinger sets the option on the TCP socket beneath conn, if there is one.
func setLinger(conn net.Conn, seconds int) {
	switch c := conn.(type) {
	case *remoteConn:
		setLinger(c.Conn, seconds)
	case *tls.Conn:
		setLinger(c.NetConn(), seconds)
	case *net.TCPConn:
		_ = c.SetLinger(seconds) // fails only if the connection is closed
	}
}
