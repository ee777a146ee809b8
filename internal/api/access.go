package api

import (
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// accessTo lists the clients that may use a project, and what is in it.
func accessTo(certificates []*state.Certificate, project string) []api.AccessEntry {
	var all []api.AccessEntry // nil is null, as in Incus
	for _, cert := range certificates {
		role := "admin"
		if cert.Restricted {
			role = "operator"
		}
		if cert.Type == api.CertificateClient && (!cert.Restricted || slices.Contains(cert.Projects, project)) {
			all = append(all, api.AccessEntry{Identifier: cert.Fingerprint, Role: role, Provider: "tls"})
		}
	}
	return all
}

// instanceAccessGet lists the clients that may use an instance: GET /1.0/instances/NAME/access.
func (s *Server) instanceAccessGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	return ok(view, accessTo(c.caller.knownClients(view.Certificates()), i.Project)), nil
}

// projectAccessGet lists the clients that may use a project: GET /1.0/projects/NAME/access.
func (s *Server) projectAccessGet(c *call, view *raftstore.View, p *api.Project) (reply, error) {
	return ok(view, accessTo(c.caller.knownClients(view.Certificates()), p.Name)), nil
}
