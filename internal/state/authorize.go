package state

import (
	"slices"

	"incusd/api"
)

// A request is authorized when it arrives, against one member's replica. Every command is authorized again here,
// against the tables that it changes, because that replica may lag and permissions may have been revoked since.

// A policy decides whether a principal may issue a command. It returns nil if so, and otherwise the reason.
type policy func(tx *transaction, p *principal, body any) error

// policies maps each command kind to its policy. Internal commands have no requestor, and are not checked.
var policies = map[string]policy{
	// For these, the secret of a token or the cluster's password is enough.
	KindTokenClaim:      allowAll,
	KindTokenRedeem:     allowAll,
	KindTokenGrant:      allowAll,
	KindPasswordAttempt: allowAll,

	KindProfileCreate: requireCreate(func(b *ProfileCreate) (project, feature string) { return b.Profile.Project, FeatureProfiles }),
	KindProfileUpdate: requireProject(func(_ *transaction, b *ProfileUpdate) string { return b.Profile.Project }),
	KindProfileRename: requireProject(func(_ *transaction, b *ProfileRename) string { return b.Project }),
	KindProfileDelete: requireProject(func(_ *transaction, b *ProfileDelete) string { return b.Project }),
	KindEntityDefine:  requireProject(func(_ *transaction, b *EntityDefine) string { return b.Project }),
	KindEntityCreate: requireCreate(func(b *EntityCreate) (project, feature string) {
		if b.Kind == EntityVolume {
			feature = FeatureVolumes
		}
		return b.Project, feature
	}),
	KindEntityUpdate: requireProject(func(tx *transaction, b *EntityUpdate) string { return tx.projectOfEntity(b.ID) }),
	KindEntityRename: requireProject(func(tx *transaction, b *EntityRename) string { return tx.projectOfEntity(b.ID) }),
	KindEntityDelete: requireProject(func(tx *transaction, b *EntityDelete) string { return tx.projectOfEntity(b.ID) }),

	KindForwardCreate: authorizeForward(func(b *ForwardCreate) ForwardKey { return b.Forward.ForwardKey }),
	KindForwardUpdate: authorizeForward(func(b *ForwardUpdate) ForwardKey { return b.Forward.ForwardKey }),
	KindForwardDelete: authorizeForward(func(b *ForwardDelete) ForwardKey { return b.Forward }),

	KindImageCreate:      authorizeImageCreate,
	KindImageUpdate:      requireProject(func(_ *transaction, b *ImageUpdate) string { return b.Project }),
	KindImageReplace:     requireProject(func(_ *transaction, b *ImageReplace) string { return b.Project }),
	KindImageDelete:      requireProject(func(_ *transaction, b *ImageDelete) string { return b.Project }),
	KindImageAliasCreate: requireProject(func(_ *transaction, b *ImageAliasCreate) string { return b.Alias.Project }),
	KindImageAliasUpdate: requireProject(func(_ *transaction, b *ImageAliasUpdate) string { return b.Alias.Project }),
	KindImageAliasRename: requireProject(func(_ *transaction, b *ImageAliasRename) string { return b.Project }),
	KindImageAliasDelete: requireProject(func(_ *transaction, b *ImageAliasDelete) string { return b.Project }),
	KindInstanceCreate:   requireCreate(func(b *InstanceCreate) (project, feature string) { return b.Instance.Project, "" }),
	KindInstanceUpdate:   requireProject(func(tx *transaction, b *InstanceUpdate) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceRename:   requireProject(func(tx *transaction, b *InstanceRename) string { return tx.projectOfInstance(b.ID) }),
	KindInstancePower:    requireProject(func(tx *transaction, b *InstancePower) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceDelete:   requireProject(func(tx *transaction, b *InstanceDelete) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceRebuild:  requireProject(func(tx *transaction, b *InstanceRebuild) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceAssign:   requireAdmin,
	KindInstanceRecover:  requireAdmin,
	KindInstanceSettle:   requireAdmin,
	KindInstanceRestore:  requireProject(func(tx *transaction, b *InstanceRestore) string { return tx.projectOfInstance(b.ID) }),

	KindMoveBegin:  authorizeMoveBegin,
	KindMoveSwitch: requireAdmin,
	KindMoveFinish: requireAdmin,
	KindMoveAbort:  requireAdmin,
	KindMoveClean:  requireAdmin,

	KindReplicaAssign:    requireAdmin,
	KindReplicaReport:    requireAdmin,
	KindReplicaVerify:    requireAdmin,
	KindReplicaClean:     requireAdmin,
	KindReplicaActivate:  requireAdmin,
	KindReplicaReadiness: requireAdmin,
	KindReplicaRetry:     requireAdmin,
	KindReplicaTakeover:  requireAdmin,
	KindReplicaPromote:   requireProject(func(tx *transaction, b *ReplicaPromote) string { return tx.projectOfInstance(b.Instance) }),
	KindDivergedSettle:   requireAdmin,
	KindDivergedRecover:  requireProject(func(tx *transaction, b *DivergedRecover) string { return tx.projectOfDiverged(b.ID) }),
	KindDivergedDiscard:  requireProject(func(tx *transaction, b *DivergedDiscard) string { return tx.projectOfDiverged(b.ID) }),
	KindLeaseChange:      requireAdmin,

	KindSnapshotCreate: requireProject(func(tx *transaction, b *SnapshotCreate) string { return tx.projectOfParent(b.Parent) }),
	KindSnapshotDelete: requireProject(func(tx *transaction, b *SnapshotDelete) string { return tx.projectOfSnapshot(b.ID) }),
	KindSnapshotRename: requireProject(func(tx *transaction, b *SnapshotRename) string { return tx.projectOfSnapshot(b.ID) }),
	KindSnapshotUpdate: requireProject(func(tx *transaction, b *SnapshotUpdate) string { return tx.projectOfSnapshot(b.ID) }),
	KindSnapshotAdd:    authorizeSnapshotAdd,
	KindSnapshotSettle: requireAdmin,

	KindCertificateUpdate: authorizeCertificateUpdate,
	KindCertificateRemove: authorizeCertificateRemove,
	KindMemberMaintenance: authorizeMaintenance,

	KindAuditRecord:    requireAdmin,
	KindClusterInit:    requireAdmin,
	KindClusterEnable:  requireAdmin,
	KindClusterDisable: requireAdmin,
	KindClusterCert:    requireAdmin,
	KindClusterRecover: requireAdmin,
	KindClusterRestore: requireAdmin,
	KindClusterUpgrade: requireAdmin,
	KindConfigSet:      requireAdmin,
	KindLeaderElected:  requireAdmin,
	KindLeaderSweep:    requireAdmin,
	KindMemberUpdate:   requireAdmin,
	KindMemberCert:     requireAdmin,
	KindMemberAddress:  requireAdmin,
	KindMemberRename:   requireAdmin,
	KindMemberLiveness: requireAdmin,
	KindMemberRole:     requireAdmin,
	KindMemberStopping: requireAdmin,
	KindMemberAdmit:    requireAdmin,
	KindMemberActivate: requireAdmin,
	KindMemberAbort:    requireAdmin,
	KindMemberRemove:   requireAdmin,
	KindMemberLeave:    requireAdmin,
	KindMemberReadmit:  requireAdmin,
	KindTokenIssue:     requireAdmin,
	KindTokenInvite:    requireAdmin,
	KindTokenRevoke:    requireAdmin,
	KindCertificateAdd: requireAdmin,
	KindEntityReport:   requireAdmin,
	KindOverlayReport:  requireAdmin,
	KindEntityRecover:  requireAdmin,
	KindImageFiles:     requireAdmin,
	KindImageUse:       requireAdmin,
	KindProjectCreate:  requireAdmin,
	KindProjectUpdate:  requireAdmin,
	KindProjectRename:  requireAdmin,
	KindProjectDelete:  requireAdmin,
	KindGroupCreate:    requireAdmin,
	KindGroupUpdate:    requireAdmin,
	KindGroupRename:    requireAdmin,
	KindGroupDelete:    requireAdmin,
	KindWarningReport:  requireAdmin,
	KindWarningStatus:  requireAdmin,
	KindWarningDelete:  requireAdmin,
}

// authorize rejects a command whose requestor is no longer authorized.
func (tx *transaction) authorize(body any) error {
	if tx.cmd.Requestor == nil || !tx.supports(2) {
		return nil
	}
	check, ok := policies[tx.cmd.Kind]
	if !ok {
		check = requireAdmin
	}
	return check(tx, tx.principal(), body)
}

// A principal holds the current permissions of a command's requestor. The zero value has none.
type principal struct {
	// admin is true if the requestor may do everything.
	admin bool
	// certificate is that of a client which is restricted to some projects; nil for all others.
	certificate *Certificate
}

// principal returns the requestor's current permissions.
func (tx *transaction) principal() *principal {
	p := tx.principalOf(tx.cmd.Requestor)
	standing := tx.cmd.Standing
	switch {
	case !standing.Until.IsZero() && !tx.now.Before(standing.Until):
		return &principal{} // the certificate or bearer token that it presented has expired
	case standing.Via != "" && !tx.isMember(standing.Via):
		return &principal{} // the server that forwarded the request is no longer a member
	case standing.Admin && !p.admin:
		return &principal{} // the call was only allowed for an administrator
	}
	return p
}

func (tx *transaction) principalOf(by *api.EventRequestor) *principal {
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
func (tx *transaction) isMember(fingerprint string) bool {
	m, ok := memberByFingerprint(tx.Txn, fingerprint)
	return ok && isParticipating(m)
}

func isParticipating(m *Member) bool { return m.State == MemberActive && m.Fenced == 0 }

// trustsAuthority reports whether a client is an administrator if only the certificate authority vouches for it.
func (tx *transaction) trustsAuthority() bool {
	s, ok := configTable.get(tx.Txn, primary, "core.trust_ca_certificates")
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

func allowAll(*transaction, *principal, any) error { return nil }

func requireAdmin(_ *transaction, p *principal, _ any) error {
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
func requireProject[B any](project func(*transaction, *B) string) policy {
	return func(tx *transaction, p *principal, body any) error {
		name := project(tx, body.(*B))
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
func requireCreate[B any](target func(*B) (project, feature string)) policy {
	own := requireProject(func(_ *transaction, b *B) string { project, _ := target(b); return project })
	return func(tx *transaction, p *principal, body any) error {
		project, feature := target(body.(*B))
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
func authorizeImageCreate(tx *transaction, p *principal, body any) error {
	if b := body.(*ImageCreate); len(b.Aliases) > 0 || b.Image.Public {
		return requireProject(func(_ *transaction, b *ImageCreate) string { return b.Image.Project })(tx, p, body)
	}
	return requireCreate(func(b *ImageCreate) (project, feature string) { return b.Image.Project, FeatureImages })(tx, p, body)
}

// projectOfEntity returns the project of an entity. It is empty if the entity is in no project, and if there is no
// such entity: then there is nothing to change.
func (tx *transaction) projectOfEntity(id string) string {
	if e, ok := entityTable.get(tx.Txn, primary, id); ok {
		return e.Project
	}
	return ""
}

// authorizeCertificateUpdate lets a restricted client replace its own certificate, without changing what the
// certificate may do.
func authorizeCertificateUpdate(tx *transaction, p *principal, body any) error {
	now, next := p.certificate, body.(*CertificateUpdate)
	if now == nil {
		return requireAdmin(tx, p, body)
	}
	if next.Fingerprint != now.Fingerprint {
		return api.Errorf(api.NotAuthorized, "Certificate cannot be changed")
	}
	c := next.Certificate
	if c.Name != now.Name || c.Type != now.Type || c.Restricted != now.Restricted || c.Description != now.Description || !slices.Equal(c.Projects, now.Projects) {
		return api.Errorf(api.NotAuthorized, "Only the certificate can be changed")
	}
	return nil
}

// authorizeCertificateRemove lets a restricted client remove its own certificate.
func authorizeCertificateRemove(tx *transaction, p *principal, body any) error {
	switch own := p.certificate; {
	case own == nil:
		return requireAdmin(tx, p, body)
	case own.Fingerprint != body.(*CertificateRemove).Fingerprint:
		return api.Errorf(api.NotAuthorized, "Certificate cannot be deleted")
	}
	return nil
}

// authorizeMaintenance requires an administrator only to start an evacuation or restoration. The operation
// must finish even if the administrator's permissions have been revoked since.
func authorizeMaintenance(tx *transaction, p *principal, body any) error {
	if b := body.(*MemberMaintenance); b.From == MaintenanceEvacuating || b.From == MaintenanceRestoring {
		return nil
	}
	return requireAdmin(tx, p, body)
}
