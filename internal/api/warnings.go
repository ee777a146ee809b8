package api

import (
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/doctor/findings"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/server/webhook"
)

func warningURL(w api.Warning) string { return resource("warnings", w.UUID) }

func withCode(w api.Warning) api.Warning {
	w.Code = string(findings.CodeOf(w.Type))
	return w
}

// warningsGet lists all warnings, also resolved ones: GET /1.0/warnings. With project= it lists only those of that
// project. It is answered from stale data, too.
func (s *Server) warningsGet(c *call, view *raftstore.View) (reply, error) {
	warnings := collect.Map(membership.Warnings(view), withCode)
	if project := c.param("project"); project != "" {
		warnings = slices.DeleteFunc(warnings, func(w api.Warning) bool { return w.Project != project })
	}
	return listedItems(c, view, warnings, warningURL)
}

// warningGet shows one warning: GET /1.0/warnings/UUID. It is answered from stale data too.
func (s *Server) warningGet(c *call, view *raftstore.View) (reply, error) {
	w, err := membership.Warning(view, c.name("uuid"))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	return ok(view, withCode(w)), nil
}

// warningPut sets a warning's status to acknowledged or new: PUT and PATCH /1.0/warnings/UUID.
func (s *Server) warningPut(c *call, put api.WarningPut) (reply, error) {
	return empty, s.cfg.Members.SetWarning(c.Context(), c.name("uuid"), put.Status, c.caller.requestor())
}

// warningDelete deletes a warning: DELETE /1.0/warnings/UUID.
func (s *Server) warningDelete(c *call) (reply, error) {
	return empty, s.cfg.Members.DeleteWarning(c.Context(), c.name("uuid"), c.caller.requestor())
}

// webhookTestPost sends a test message from this member: POST /1.0/webhooks/NAME/test. Like a delivery, it needs no quorum.
func (s *Server) webhookTestPost(c *call, view *raftstore.View) (reply, error) {
	location, _ := s.name(view)
	result, err := webhook.Test(c.Context(), s.cfg.DialWebhook, view.ConfigFrom(config.LoggingPrefix), c.name("name"), location)
	return ok(view, result), err
}
