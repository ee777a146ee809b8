package api

import (
	"incusd/api"
)

// decodeRecover decodes a request about this member's pools. It refuses a target, which would have no effect.
func decodeRecover[T any](s *Server, c *call) (req T, err error) {
	if c.param("target") != "" {
		return req, api.Errorf(api.BadRequest, "A recovery cannot be forwarded to another member").WithHint("run incus admin recover on the member that has the pool")
	}
	return decode[T](c)
}

// recoverValidate scans this member's pools: POST /internal/recover/validate.
func (s *Server) recoverValidate(c *call) (reply, error) {
	req, err := decodeRecover[api.RecoverPost](s, c)
	if err != nil {
		return reply{}, err
	}
	result, err := s.cfg.Catalog.Scan(c.Context(), req)
	return reply{metadata: result}, err
}

// recoverImport recovers what a scan finds: POST /internal/recover/import.
func (s *Server) recoverImport(c *call) (reply, error) {
	req, err := decodeRecover[api.RecoverPost](s, c)
	if err != nil {
		return reply{}, err
	}
	result, err := s.cfg.Catalog.Import(c.Context(), req, c.caller.requestor())
	return reply{metadata: result}, err
}

// recoverDiscard deletes unknown data: POST /internal/recover/discard.
func (s *Server) recoverDiscard(c *call) (reply, error) {
	req, err := decodeRecover[api.RecoverDiscardPost](s, c)
	if err != nil {
		return reply{}, err
	}
	c.caller.record.Started()
	return empty, s.cfg.Catalog.Discard(c.Context(), req.Name)
}
