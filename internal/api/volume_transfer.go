package api

import (
	"net/http"

	"incusd/internal/workload/transferconn"
)

// transferReply answers a request of transferconn.Dial with one end of a transfer. That end reports its errors on the connection.
func (s *Server) transferReply(c *call, end transferconn.End) reply {
	return s.streamReply(c, func(w http.ResponseWriter, r *http.Request) {
		conn, err := transferconn.Accept(w)
		if err != nil {
			s.fail(w, r, err)
			return
		}
		defer conn.Close()
		if err := end(r.Context(), conn); err != nil {
			s.cfg.Log.Warn("volume transfer failed", "path", r.URL.Path, "err", err)
		}
	})
}
