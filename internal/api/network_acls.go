package api

import (
	"bytes"
	"encoding/json"
	"net/http"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/workload/entities"
)

// aclLogGet returns the log of a network ACL, with one entry per line: GET /1.0/network-acls/NAME/log. A restricted client gets
// only the packets of its own projects' instances.
func (s *Server) aclLogGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	acl, err := entities.ACLs.Find(view, scope.name, c.name("name"))
	if err == nil && !c.tenant(view.View).SeesObject(scope.name, acl) {
		err = entities.ACLs.Kind.ErrNotFound()
	}
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	var lines bytes.Buffer
	entries := s.cfg.ACLs.Log(c.Context(), acl.Name)
	for _, entry := range within(&c.caller, entries, func(e api.NetworkACLLogEntry) string { return e.Project }) {
		if err := json.NewEncoder(&lines).Encode(entry); err != nil {
			return reply{}, err
		}
	}
	return reply{serve: func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = lines.WriteTo(w) // the client has gone
	}}, nil
}

func (s *Server) aclMemberLogGet(c *call, _ peer.None) ([]api.NetworkACLLogEntry, error) {
	return s.cfg.ACLs.LocalLog(c.name("name")), nil
}

func (s *Server) aclsApply(c *call, _ peer.None) (peer.None, error) {
	return peer.None{}, s.cfg.ACLs.Apply(c.Context())
}
