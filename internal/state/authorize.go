package state

import (
	"slices"

	"incusd/api"
)

// A request is authorized when it arrives, against one member's local database. Every command is authorized again here,
// against the tables that it changes, because that local database may lag and permissions may have been revoked since.

// A policy decides whether a principal may issue a command. It returns nil if so, and otherwise the reason.
// Internal commands have no requestor, and are not checked.
type policy[B any] func(tx *readTx, p *principal, body *B) error

// authorize rejects a command whose requestor is no longer authorized.
func (tx *readTx) authorize(st step) error {
	if tx.cmd.Requestor == nil || !tx.has(featureAuthorization) {
		return nil
	}
	return st.authorize(tx, tx.principal())
}

// A principal holds the current permissions of a command's requestor. The zero value has none.
type principal struct {
	// admin is true if the requestor may do everything.
	admin bool
	// certificate is that of a client which is restricted to some projects; nil for all others.
	certificate *Certificate
}

// principal returns the requestor's current permissions.
func (tx *readTx) principal() *principal {
	p := tx.principalOf(tx.cmd.Requestor)
	standing := tx.cmd.Standing
	switch {
	case !standing.Until.IsZero() && !tx.cmd.Time.Before(standing.Until):
		return &principal{} // the certificate or bearer token that it presented has expired
	case standing.Via != "" && !tx.isMember(standing.Via):
		return &principal{} // the server that forwarded the request is no longer a member
	case standing.Admin && !p.admin:
		return &principal{} // the call was only allowed for an administrator
	}
	return p
}

func (tx *readTx) principalOf(by *api.EventRequestor) *principal {
	switch by.Protocol {
	case "unix":
		m, ok := memberTable.get(tx.Txn, primary, tx.cmd.Origin)
		// A server without a cluster proposes commands without an origin.
		return &principal{admin: tx.cmd.Origin == "" || tx.cmd.Standing.Via != "" || ok && isParticipating(m)}
	case "cluster":
		return &principal{admin: tx.isMember(by.Username)}
	case "tls", "tls-authority":
		c, ok := certificateTable.get(tx.Txn, primary, by.Username)
		switch {
		case !ok:
			return &principal{admin: by.Protocol == "tls-authority" && tx.trustsAuthority()}
		case c.Type != api.CertificateClient:
			return &principal{}
		case c.Restricted:
			return &principal{certificate: c}
		}
		return &principal{admin: true}
	}
	return &principal{}
}

// isMember reports whether a certificate belongs to an active member that is not fenced.
func (tx *readTx) isMember(fingerprint string) bool {
	m, ok := memberByFingerprint(tx.Txn, fingerprint)
	return ok && isParticipating(m)
}

func isParticipating(m *Member) bool { return m.State == MemberActive && m.Fenced == 0 }

// trustsAuthority reports whether a client is an administrator if only the certificate authority vouches for it.
func (tx *readTx) trustsAuthority() bool {
	s, ok := configTable.get(tx.Txn, primary, TrustAuthority)
	if !ok {
		return false
	}
	on, _ := api.ParseBool(s.Value)
	return on
}

func errNotAuthorized() error { return api.Errorf(api.NotAuthorized, "not authorized any more") }

func errProjectForbidden(project string) error {
	return api.Errorf(api.NotAuthorized, "User does not have permission for project %q", project)
}

// allowAll is the policy of commands for which the secret of a token or the cluster's password is enough.
func allowAll[B any](*readTx, *principal, *B) error { return nil }

func requireAdmin[B any](_ *readTx, p *principal, _ *B) error {
	switch {
	case p.admin:
		return nil
	case p.certificate != nil:
		return api.Errorf(api.NotAuthorized, "Certificate is restricted")
	}
	return errNotAuthorized()
}

// requireProject returns the policy for changing a project's objects. Only administrators may change global objects,
// such as a pool.
func requireProject[B any](project func(*readTx, *B) string) policy[B] {
	return func(tx *readTx, p *principal, body *B) error {
		name := project(tx, body)
		if p.certificate == nil || name == "" {
			return requireAdmin(tx, p, body)
		}
		if !slices.Contains(p.certificate.Projects, name) {
			return errProjectForbidden(name)
		}
		return nil
	}
}

// requireCreate returns the policy for creating an object. A client may do so in its own projects, and in the project
// from which one of them inherits such objects because it lacks the feature. The feature is empty for objects that
// are never inherited.
func requireCreate[B any](target func(*B) (project, feature string)) policy[B] {
	own := requireProject(func(_ *readTx, b *B) string { project, _ := target(b); return project })
	return func(tx *readTx, p *principal, body *B) error {
		project, feature := target(body)
		if p.certificate != nil && feature != "" && slices.ContainsFunc(p.certificate.Projects, func(name string) bool {
			return ownerOf(tx.Txn, name, feature) == project
		}) {
			return nil
		}
		return own(tx, p, body)
	}
}

// authorizeImageCreate lets a client add images where it may create other objects. An aliased or public image would
// appear to others as their project's own, so it requires access to that project.
func authorizeImageCreate(tx *readTx, p *principal, b *ImageCreate) error {
	if len(b.Aliases) > 0 || b.Image.Public {
		return requireProject(func(_ *readTx, b *ImageCreate) string { return b.Image.Project })(tx, p, b)
	}
	return requireCreate(func(b *ImageCreate) (project, feature string) { return b.Image.Project, ProjectFeatureImages })(tx, p, b)
}

// projectOfEntity returns the project of an entity. It is empty if the entity is in no project, and if there is no
// such entity: then there is nothing to change.
func (tx *readTx) projectOfEntity(id string) string {
	if e, ok := entityTable.get(tx.Txn, primary, id); ok {
		return e.Project
	}
	return ""
}

// authorizeCertificateUpdate lets a restricted client replace its own certificate, without changing what the
// certificate may do.
func authorizeCertificateUpdate(tx *readTx, p *principal, next *CertificateUpdate) error {
	now := p.certificate
	if now == nil {
		return requireAdmin(tx, p, next)
	}
	if next.Fingerprint != now.Fingerprint {
		return api.Errorf(api.NotAuthorized, "Certificate cannot be changed")
	}
	c := next.Certificate
	if c.Name != now.Name || c.Type != now.Type || c.Restricted != now.Restricted || c.Description != now.Description ||
		!slices.Equal(c.Projects, now.Projects) {
		return api.Errorf(api.NotAuthorized, "Only the certificate can be changed")
	}
	return nil
}

// authorizeCertificateRemove lets a restricted client remove its own certificate.
func authorizeCertificateRemove(tx *readTx, p *principal, b *CertificateRemove) error {
	switch own := p.certificate; {
	case own == nil:
		return requireAdmin(tx, p, b)
	case own.Fingerprint != b.Fingerprint:
		return api.Errorf(api.NotAuthorized, "Certificate cannot be deleted")
	}
	return nil
}

// authorizeMaintenance requires an administrator only to start an evacuation or restoration. The operation
// must finish even if the administrator's permissions have been revoked since.
func authorizeMaintenance(tx *readTx, p *principal, b *MemberMaintenance) error {
	if b.From == MaintenanceEvacuating || b.From == MaintenanceRestoring {
		return nil
	}
	return requireAdmin(tx, p, b)
}
