package state

import (
	"time"

	"incusd/api"
)

// Certificate is a trusted certificate of a client. The certificates of members are in the members' rows.
type Certificate struct {
	Fingerprint string    `json:"fingerprint"`
	Name        string    `json:"name"`
	Type        string    `json:"type"`
	Restricted  bool      `json:"restricted"`
	Projects    []string  `json:"projects"`
	PEM         string    `json:"pem"`
	Description string    `json:"description"`
	AddedAt     time.Time `json:"added_at"`
}

var certificateTable = &table[Certificate]{
	name:    "certificate",
	topic:   topicMembers,
	indexes: []index[Certificate]{{name: primary, key: func(c *Certificate) string { return c.Fingerprint }}},
	limit:   MaxCertificates,
	project: custom[Certificate]("moveGrants"),
}

const (
	KindCertificateAdd    = "certificate.add"
	KindCertificateUpdate = "certificate.update"
	KindCertificateRemove = "certificate.remove"
)

var certificateCommands = []command{
	declare(KindCertificateAdd, applyCertificateAdd, requireAdmin),
	declare(KindCertificateUpdate, applyCertificateUpdate, authorizeCertificateUpdate),
	declare(KindCertificateRemove, applyCertificateRemove, authorizeCertificateRemove),
}

// CertificateAdd is the body of "certificate.add". It is rejected with CertTaken if the certificate is
// known already.
type CertificateAdd struct {
	Certificate Certificate `json:"certificate"`
}

func applyCertificateAdd(tx *transaction, b *CertificateAdd) (any, error) {
	return nil, tx.trust(b.Certificate)
}

// trust adds a certificate to the trust store.
func (tx *transaction) trust(c Certificate) error {
	if err := tx.checkCertificate(&c); err != nil {
		return err
	}
	if certificateTable.isFull(tx.counts) {
		return api.Errorf(api.TooMany, "The trust store has %d certificates, which is the limit", MaxCertificates).
			WithHint("remove unused certificates")
	}
	certificateTable.put(tx, &c)
	if c.Restricted && tx.trustsAuthority() { // without the entry, the client may have been an administrator
		tx.countRevocation(true)
	}
	tx.emit("certificate-created", source("/1.0/certificates", c.Fingerprint), nil)
	return nil
}

// checkCertificate validates a client certificate, and removes duplicates from its projects.
func (tx *readTx) checkCertificate(c *Certificate) error {
	if err := checkKey("fingerprint", c.Fingerprint); err != nil {
		return err
	}
	if c.Type != api.CertificateClient && c.Type != api.CertificateServer && c.Type != api.CertificateMetrics {
		return badRequest("Invalid certificate type")
	}
	if err := checkCertificateTexts(c.Name, c.Description, c.Projects); err != nil {
		return err
	}
	if tx.isKnown(c.Fingerprint) {
		return refuse(api.CertTaken)
	}
	if c.Fingerprint == clusterOf(tx.Txn).Fingerprint {
		return api.Errorf(api.CertInvalid,
			"The cluster certificate cannot be trusted as a client: all current and former members have its key").
			WithHint("specify the client's certificate, as printed by incus remote get-client-certificate on the client")
	}
	projects, err := tx.knownProjects(c.Projects)
	c.Projects = projects
	return err
}

// isKnown reports whether a certificate belongs to a client, a member or a joining server. A member is trusted through
// its row, with its current and its previous certificate, and has more permissions than a client.
func (tx *readTx) isKnown(fingerprint string) bool {
	_, member := memberByFingerprint(tx.Txn, fingerprint)
	_, client := certificateTable.get(tx.Txn, primary, fingerprint)
	return member || client
}

func checkCertificateTexts(name, description string, projects []string) error {
	size := 0
	for _, p := range projects {
		size += len(p)
	}
	if max(len(name), len(description), size, len(projects)) > MaxCertificateText {
		return api.Errorf(api.TooLarge, "The name, the description or the projects of a certificate are larger than %d bytes",
			MaxCertificateText)
	}
	return nil
}

// CertificateHash is a SHA-256 of what "certificate.update" writes, in hex; empty for a
// certificate that is not trusted.
func (v *View) CertificateHash(fingerprint string) string {
	c, ok := certificateTable.get(v.txn, primary, fingerprint)
	if !ok {
		return ""
	}
	return certificateHash(c)
}

func certificateHash(c *Certificate) string {
	return hashOf(c.Name, c.Type, c.Restricted, c.Projects, c.PEM, c.Description)
}

// CertificateUpdate is the body of "certificate.update". Certificate takes the place of the certificate
// with that Fingerprint. It may have another fingerprint, but must have the same type. The command is rejected with
// NotFound if the old certificate is not there, with PreconditionFail if Expect is not empty and differs from the old
// one's CertificateHash, and with CertTaken if the new fingerprint is known already.
type CertificateUpdate struct {
	Fingerprint string      `json:"fingerprint"`
	Certificate Certificate `json:"certificate"`
	Expect      string      `json:"expect,omitempty"`
}

func applyCertificateUpdate(tx *transaction, b *CertificateUpdate) (any, error) {
	now, ok := certificateTable.get(tx.Txn, primary, b.Fingerprint)
	switch {
	case !ok:
		return nil, api.Errorf(api.NotFound, "Certificate not found")
	case b.Expect != "" && b.Expect != certificateHash(now):
		return nil, refuse(api.PreconditionFail)
	case b.Certificate.Type != now.Type:
		return nil, badRequest("The certificate type cannot be changed")
	}
	next := b.Certificate
	certificateTable.drop(tx, now)
	if err := tx.checkCertificate(&next); err != nil {
		return nil, err
	}
	certificateTable.put(tx, &next)
	if isNarrowed := now.Exceeds(&next); isNarrowed || next.Fingerprint != now.Fingerprint {
		isByOwner := tx.cmd.Requestor != nil && tx.cmd.Requestor.Username == now.Fingerprint
		tx.countRevocation(isNarrowed || !now.Restricted || !isByOwner)
	}
	tx.emit("certificate-updated", source("/1.0/certificates", next.Fingerprint), nil)
	return nil, nil
}

// CertificateRemove is the body of "certificate.remove". It is rejected with NotFound if the certificate is
// not there.
type CertificateRemove struct {
	Fingerprint string `json:"fingerprint"`
}

func applyCertificateRemove(tx *transaction, b *CertificateRemove) (any, error) {
	c, ok := certificateTable.get(tx.Txn, primary, b.Fingerprint)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Certificate not found")
	}
	certificateTable.drop(tx, c)
	tx.countRevocation(true)
	tx.emit("certificate-deleted", source("/1.0/certificates", c.Fingerprint), nil)
	return nil, nil
}
