package api

import (
	"time"

	"incusd/internal/peer"

	"incusd/api"
	"incusd/internal/workload/failover"
	"incusd/internal/workload/guard"
)

// leasesPost answers the guard of a member.
func (s *Server) leasesPost(c *call, request guard.Renewal) (guard.Answer, error) {
	m, ok := s.cfg.Store.Local().MemberByFingerprint(c.caller.fingerprint)
	if !ok {
		return guard.Answer{}, api.Errorf(api.MemberNotFound, "The guard's certificate is not that of a member")
	}
	return s.cfg.Failover.Renew(c.Context(), m.ID, request)
}

// leasesGet lists the members whose guards this one hears.
func (s *Server) leasesGet(c *call, _ peer.None) ([]string, error) {
	if c.param(failover.Within) == failover.SinceBoot {
		return s.cfg.Failover.Seen(), nil
	}
	within, _ := time.ParseDuration(c.param(failover.Within)) // without one, Heard uses the default
	return s.cfg.Failover.Heard(within), nil
}
