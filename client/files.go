package client

import (
	"context"
	"errors"
	"io"
	"net/http"

	"incusd/api"
)

// Files opens the files of an instance, which may run or not. The server speaks SFTP version 3 over what Files returns,
// until that is closed or ctx ends.
func (c *Client) Files(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return c.sftp(ctx, name, c.path(nil, "instances", name, "sftp"))
}

// sftp upgrades a request to an SFTP session with the instance or volume called name.
func (c *Client) sftp(ctx context.Context, name, path string) (io.ReadWriteCloser, error) {
	req, err := c.request(ctx, http.MethodGet, path, nil, "")
	if err != nil {
		return nil, err
	}
	return c.upgrade(ctx, req, "sftp", "open the files of "+name)
}

// upgrade sends a request that switches its connection to a protocol, and closes that when ctx ends. act names the request in errors.
func (c *Client) upgrade(ctx context.Context, req *http.Request, protocol, act string) (io.ReadWriteCloser, error) {
	// Only the handshake has a time limit.
	dialCtx, cancel := context.WithTimeoutCause(ctx, c.opts.Timeout, &silentError{c.opts.Timeout})
	defer cancel()
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	resp, err := c.http.Transport.RoundTrip(req.WithContext(dialCtx))
	if err != nil {
		return nil, c.noAnswer(dialCtx, false, err)
	}
	if conn, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		return &upgradedConn{conn, context.AfterFunc(ctx, func() { conn.Close() })}, nil
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxObject))
	if err != nil {
		return nil, c.noAnswer(dialCtx, false, err)
	}
	if _, err := parseReply(resp, data); err != nil {
		return nil, err
	}
	return nil, api.Errorf(reasonOf(resp.StatusCode), "%s: %s", act, resp.Status).WithCode(resp.StatusCode)
}

type upgradedConn struct {
	io.ReadWriteCloser
	forget func() bool
}

func (s *upgradedConn) Close() error {
	s.forget()
	return s.ReadWriteCloser.Close()
}

func (s *upgradedConn) CloseWrite() error { return closeWrite(s.ReadWriteCloser) }

// closeWrite ends the sending direction of a connection.
func closeWrite(conn io.Writer) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
