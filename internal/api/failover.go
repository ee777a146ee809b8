package api

import (
	"time"

	"incusd/api"
	"incusd/internal/workload/failover"
	"incusd/internal/workload/guard"
)

// leasesPost answers the guard of a member: POST /internal/cluster/leases.
func (s *Server) leasesPost(c *call) (reply, error) {
	request, err := decode[guard.Renewal](c)
	if err != nil {
		return reply{}, err
	}
	m, ok := s.cfg.Store.Local().MemberByFingerprint(c.caller.fingerprint)
	if !ok {
		return reply{}, api.Errorf(api.MemberNotFound, "The guard's certificate is not that of a member")
	}
	answer, err := s.cfg.Failover.Renew(c.Context(), m.ID, request)
	return reply{metadata: answer}, err
}

// leasesGet lists the members whose guards this one hears: GET /internal/cluster/leases.
func (s *Server) leasesGet(c *call) (reply, error) {
	if c.param(failover.Within) == failover.SinceBoot {
		return reply{metadata: s.cfg.Failover.Seen()}, nil
	}
	within, _ := time.ParseDuration(c.param(failover.Within)) // older members send none
	return reply{metadata: s.cfg.Failover.Heard(within)}, nil
}
