package api

import (
	"context"
	"io"
	"net/http"
	"time"

	"incusd/api"
)

// sftpGet serves the files of an instance or volume over SFTP: GET …/sftp.
func (s *Server) sftpGet(c *call, tree fileTree) (reply, error) {
	if c.ProtoMajor != 1 || !hasToken(c.Header, "Connection", "Upgrade") || !hasToken(c.Header, "Upgrade", "sftp") {
		return reply{}, api.Errorf(api.BadRequest, "Missing or invalid upgrade header")
	}
	c.caller.record.Started()
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		if err := s.serveFiles(w, r, &c.caller, tree); err != nil {
			c.caller.record.End(reasonOf(err))
			s.fail(w, r, err)
		}
	}}, nil
}

// serveFiles proxies SFTP between a client and a file tree until either side closes, the server stops or the client's
// trust is revoked. It returns an error only before it has responded.
func (s *Server) serveFiles(w http.ResponseWriter, r *http.Request, client *caller, tree fileTree) error {
	leave, err := s.stream()
	if err != nil {
		return err
	}
	defer leave()
	files, err := tree.open(r.Context())
	if err != nil {
		return err
	}
	defer files.Close()
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := s.untilClosed(context.WithoutCancel(r.Context()))
	defer cancel()
	ctx, distrust := s.whileTrusted(ctx, client)
	defer distrust()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	_ = conn.SetDeadline(time.Time{}) // it never fails
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: sftp\r\nConnection: Upgrade\r\n\r\n"); err != nil {
		return nil
	}
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		_, _ = io.Copy(conn, files)
		conn.Close()
	}()
	_, _ = io.Copy(files, buffered)
	files.Close()
	<-answered
	return nil
}
