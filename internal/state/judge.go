package state

import (
	"slices"

	"incusd/api"
)

// A requestor's rights are checked when a call begins, by what one member knows then. Here the rights for every
// command are checked once more, by the tables that the command changes. In the meantime the rights may have ended,
// and the first member may lag behind. This is the only place that does so, for all kinds of commands.

// A right is what the requestor of a command must be allowed to do. It returns why the requestor is not allowed to;
// nil if it is.
type right func(tx *transaction, who *asker, body any) error

// rights has the right that each kind of command needs. What the cluster does by itself has no requestor, and needs
// no right.
var rights = map[string]right{
	// For these, the secret of a token or the cluster's password is enough.
	KindTokenClaim:      anybody,
	KindTokenRedeem:     anybody,
	KindTokenGrant:      anybody,
	KindPasswordAttempt: anybody,

	KindProfileCreate: adding(func(b *ProfileCreate) (project, feature string) { return b.Profile.Project, FeatureProfiles }),
	KindProfileUpdate: inProject(func(_ *transaction, b *ProfileUpdate) string { return b.Profile.Project }),
	KindProfileRename: inProject(func(_ *transaction, b *ProfileRename) string { return b.Project }),
	KindProfileDelete: inProject(func(_ *transaction, b *ProfileDelete) string { return b.Project }),
	KindEntityDefine:  inProject(func(_ *transaction, b *EntityDefine) string { return b.Project }),
	KindEntityCreate: adding(func(b *EntityCreate) (project, feature string) {
		if b.Kind == EntityVolume {
			feature = FeatureVolumes
		}
		return b.Project, feature
	}),
	KindEntityUpdate: inProject(func(tx *transaction, b *EntityUpdate) string { return tx.projectOfEntity(b.ID) }),
	KindEntityRename: inProject(func(tx *transaction, b *EntityRename) string { return tx.projectOfEntity(b.ID) }),
	KindEntityDelete: inProject(func(tx *transaction, b *EntityDelete) string { return tx.projectOfEntity(b.ID) }),

	KindImageCreate:      addingImage,
	KindImageUpdate:      inProject(func(_ *transaction, b *ImageUpdate) string { return b.Project }),
	KindImageReplace:     inProject(func(_ *transaction, b *ImageReplace) string { return b.Project }),
	KindImageDelete:      inProject(func(_ *transaction, b *ImageDelete) string { return b.Project }),
	KindImageAliasCreate: inProject(func(_ *transaction, b *ImageAliasCreate) string { return b.Alias.Project }),
	KindImageAliasUpdate: inProject(func(_ *transaction, b *ImageAliasUpdate) string { return b.Alias.Project }),
	KindImageAliasRename: inProject(func(_ *transaction, b *ImageAliasRename) string { return b.Project }),
	KindImageAliasDelete: inProject(func(_ *transaction, b *ImageAliasDelete) string { return b.Project }),
	KindInstanceCreate:   adding(func(b *InstanceCreate) (project, feature string) { return b.Instance.Project, "" }),
	KindInstanceUpdate:   inProject(func(tx *transaction, b *InstanceUpdate) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceRename:   inProject(func(tx *transaction, b *InstanceRename) string { return tx.projectOfInstance(b.ID) }),
	KindInstancePower:    inProject(func(tx *transaction, b *InstancePower) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceDelete:   inProject(func(tx *transaction, b *InstanceDelete) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceRebuild:  inProject(func(tx *transaction, b *InstanceRebuild) string { return tx.projectOfInstance(b.ID) }),
	KindInstanceAssign:   administrator,
	KindInstanceSettle:   administrator,

	KindCertificateUpdate: ownUpdate,
	KindCertificateRemove: ownRemoval,
	KindMemberMaintenance: beginningMaintenance,

	KindAuditRecord:    administrator,
	KindClusterInit:    administrator,
	KindClusterEnable:  administrator,
	KindClusterDisable: administrator,
	KindClusterCert:    administrator,
	KindClusterRecover: administrator,
	KindClusterRestore: administrator,
	KindClusterUpgrade: administrator,
	KindConfigSet:      administrator,
	KindLeaderElected:  administrator,
	KindLeaderSweep:    administrator,
	KindMemberUpdate:   administrator,
	KindMemberCert:     administrator,
	KindMemberAddress:  administrator,
	KindMemberRename:   administrator,
	KindMemberLiveness: administrator,
	KindMemberRole:     administrator,
	KindMemberStopping: administrator,
	KindMemberAdmit:    administrator,
	KindMemberActivate: administrator,
	KindMemberAbort:    administrator,
	KindMemberRemove:   administrator,
	KindMemberLeave:    administrator,
	KindMemberReadmit:  administrator,
	KindTokenIssue:     administrator,
	KindTokenInvite:    administrator,
	KindTokenRevoke:    administrator,
	KindCertificateAdd: administrator,
	KindEntityReport:   administrator,
	KindImageFiles:     administrator,
	KindImageUse:       administrator,
	KindProjectCreate:  administrator,
	KindProjectUpdate:  administrator,
	KindProjectRename:  administrator,
	KindProjectDelete:  administrator,
	KindGroupCreate:    administrator,
	KindGroupUpdate:    administrator,
	KindGroupRename:    administrator,
	KindGroupDelete:    administrator,
	KindWarningReport:  administrator,
	KindWarningStatus:  administrator,
	KindWarningDelete:  administrator,
}

// judge refuses a command whose requestor does not have the right to it any more.
func (tx *transaction) judge(body any) error {
	if tx.cmd.Requestor == nil || !tx.knows(2) {
		return nil
	}
	need, ok := rights[tx.cmd.Kind]
	if !ok {
		need = administrator
	}
	return need(tx, tx.asker(), body)
}

// An asker says what the requestor of a command may do at present. Its zero value may do nothing.
type asker struct {
	// admin is true if the requestor may do everything.
	admin bool
	// certificate is that of a client which is restricted to some projects; nil for all others.
	certificate *Certificate
}

// asker returns what the requestor may do.
func (tx *transaction) asker() *asker {
	who := tx.known(tx.cmd.Requestor)
	standing := tx.cmd.Standing
	switch {
	case !standing.Until.IsZero() && !tx.now.Before(standing.Until):
		return &asker{} // the certificate or bearer token that it has shown has expired
	case standing.Via != "" && !tx.isMember(standing.Via):
		return &asker{} // the server that sent the call for it is not a member any more
	case standing.Admin && !who.admin:
		return &asker{} // the call was only allowed for an administrator
	}
	return who
}

func (tx *transaction) known(by *api.EventRequestor) *asker {
	switch by.Protocol {
	case "unix":
		m, ok := memberTable.get(tx.Txn, primary, tx.cmd.Origin)
		// A server without a cluster makes commands without an origin.
		return &asker{admin: tx.cmd.Origin == "" || tx.cmd.Standing.Via != "" || ok && takesPart(m)}
	case "cluster":
		return &asker{admin: tx.isMember(by.Username)}
	case "tls", "tls-authority":
		c, ok := certificateTable.get(tx.Txn, primary, by.Username)
		switch {
		case !ok:
			return &asker{admin: by.Protocol == "tls-authority" && tx.trustsAuthority()}
		case c.Type != api.CertificateClient:
			return &asker{}
		case c.Restricted:
			return &asker{certificate: c}
		}
		return &asker{admin: true}
	}
	return &asker{}
}

// isMember reports whether a certificate belongs to a member that takes part in the cluster.
func (tx *transaction) isMember(fingerprint string) bool {
	m, ok := memberByFingerprint(tx.Txn, fingerprint)
	return ok && takesPart(m)
}

func takesPart(m *Member) bool { return m.State == MemberActive && m.Fenced == 0 }

// trustsAuthority reports whether a client is an administrator if only the certificate authority vouches for it.
func (tx *transaction) trustsAuthority() bool {
	s, ok := configTable.get(tx.Txn, primary, "core.trust_ca_certificates")
	if !ok {
		return false
	}
	on, _ := api.ParseBool(s.Value)
	return on
}

func notAnyMore() error { return api.Errorf(api.NotAuthorized, "not authorized any more") }

func notInProject(project string) error {
	return api.Errorf(api.NotAuthorized, "User does not have permission for project %q", project)
}

func anybody(*transaction, *asker, any) error { return nil }

func administrator(_ *transaction, who *asker, _ any) error {
	switch {
	case who.admin:
		return nil
	case who.certificate != nil:
		return api.Errorf(api.NotAuthorized, "Certificate is restricted")
	}
	return notAnyMore()
}

// inProject returns the right to change what is in a project. Only administrators may change what is in no project,
// such as a pool.
func inProject[B any](project func(*transaction, *B) string) right {
	return func(tx *transaction, who *asker, body any) error {
		name := project(tx, body.(*B))
		if who.certificate == nil || name == "" {
			return administrator(tx, who, body)
		}
		if !slices.Contains(who.certificate.Projects, name) {
			return notInProject(name)
		}
		return nil
	}
}

// adding returns the right to make something in a project. A client has it for its own projects, and for the project
// from which one of them borrows such things because it lacks the feature. The feature is empty for things that
// cannot be borrowed.
func adding[B any](what func(*B) (project, feature string)) right {
	own := inProject(func(_ *transaction, b *B) string { project, _ := what(b); return project })
	return func(tx *transaction, who *asker, body any) error {
		project, feature := what(body.(*B))
		if who.certificate != nil && feature != "" && slices.ContainsFunc(who.certificate.Projects, func(name string) bool {
			return ownerOf(tx.Txn, name, feature) == project
		}) {
			return nil
		}
		return own(tx, who, body)
	}
}

// addingImage lets a client add images where it may add other things. With an alias, or as a public image, others would
// take the image for one of their own project, so that needs the right to change the project.
func addingImage(tx *transaction, who *asker, body any) error {
	if b := body.(*ImageCreate); len(b.Aliases) > 0 || b.Image.Public {
		return inProject(func(_ *transaction, b *ImageCreate) string { return b.Image.Project })(tx, who, body)
	}
	return adding(func(b *ImageCreate) (project, feature string) { return b.Image.Project, FeatureImages })(tx, who, body)
}

// projectOfEntity returns the project of an entity. It is empty if the entity is in no project, and if there is no
// such entity: then there is nothing to change.
func (tx *transaction) projectOfEntity(id string) string {
	if e, ok := entityTable.get(tx.Txn, primary, id); ok {
		return e.Project
	}
	return ""
}

// ownUpdate lets a restricted client replace its own certificate, without changing what the certificate may do.
func ownUpdate(tx *transaction, who *asker, body any) error {
	now, next := who.certificate, body.(*CertificateUpdate)
	if now == nil {
		return administrator(tx, who, body)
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

// ownRemoval lets a restricted client remove its own certificate.
func ownRemoval(tx *transaction, who *asker, body any) error {
	switch own := who.certificate; {
	case own == nil:
		return administrator(tx, who, body)
	case own.Fingerprint != body.(*CertificateRemove).Fingerprint:
		return api.Errorf(api.NotAuthorized, "Certificate cannot be deleted")
	}
	return nil
}

// beginningMaintenance demands an administrator only for the beginning of an evacuation or restoration. What was
// begun with that right has to end, even if the administrator has lost it since.
func beginningMaintenance(tx *transaction, who *asker, body any) error {
	if b := body.(*MemberMaintenance); b.From == MaintenanceEvacuating || b.From == MaintenanceRestoring {
		return nil
	}
	return administrator(tx, who, body)
}
