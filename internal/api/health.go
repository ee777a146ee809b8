package api

import (
	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// reportGet reports how this member is: GET /internal/cluster/report. It needs no quorum.
func (s *Server) reportGet(c *call) (reply, error) {
	requester := ""
	view := s.cfg.Store.Local()
	if m, ok := view.MemberByFingerprint(c.caller.fingerprint); ok {
		requester = m.ID
	}
	return reply{metadata: s.cfg.Doctor.Report(c.Context(), requester)}, nil
}

// writeCheckGet commits a change without effect through this member, for the doctor of another.
func (s *Server) writeCheckGet(c *call, _ peer.None) (api.WriteCheck, error) {
	return s.cfg.Doctor.CheckWrite(c.Context()), nil
}

// digestPost hashes this member's tables at a marked log index, for the doctor of another.
func (s *Server) digestPost(c *call, index uint64) (state.Digest, error) {
	return s.cfg.Doctor.Digest(c.Context(), index)
}

// doctorGet says what is wrong with the cluster: GET /internal/cluster/doctor. Any member answers, even if no other member
// does.
func (s *Server) doctorGet(c *call) (reply, error) {
	view, err := s.cfg.Store.ReadOrStale(c.Context())
	if c.param("standalone") != "true" {
		view, err = clustered(view, err)
	}
	if err != nil {
		return reply{}, err
	}
	diagnosis := s.cfg.Doctor.Diagnose(c.Context(), view)
	if c.param("losses") == "true" {
		diagnosis.Losses = s.cfg.Doctor.PredictLosses(c.Context(), view, diagnosis)
	}
	return reply{metadata: diagnosis}, nil
}

// healthGet reports what the leader knows about each member: GET /internal/cluster/health. Without a leader it
// reports what this member knows, marked as stale.
func (s *Server) healthGet(c *call, view *raftstore.View) (reply, error) {
	health, err := s.cfg.Doctor.Health(c.Context(), view)
	if err != nil {
		return reply{}, err
	}
	if c.caller.kind == RestrictedClient {
		hideCounts(&health)
	}
	return ok(view, health), nil
}

// hideCounts removes the numbers of log entries, because they count the changes of all projects.
func hideCounts(h *api.ClusterHealth) {
	h.LastIndex = 0
	for i := range h.Members {
		h.Members[i].MatchIndex = nil
	}
}
