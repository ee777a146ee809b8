package state

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// MaxEndorsements bounds the chain that leads from earlier certificates to the current one. The oldest links are
// forgotten first. The whole chain is sent in each handshake.
const MaxEndorsements = 4

// An Endorsement leads from an earlier certificate to the one that came after it.
type Endorsement struct {
	// Certificate is the PEM of the earlier certificate. Endorsement is the PEM of the earlier key's signature over the
	// next certificate; it is valid until Until.
	Certificate string    `json:"certificate"`
	Endorsement string    `json:"endorsement"`
	Until       time.Time `json:"until"`
}

const (
	KindClusterCert = "cluster.certificate"
	KindMemberCert  = "member.certificate"
)

var rotationCommands = []command{
	declare(KindClusterCert, applyClusterCertificate, requireAdmin),
	declare(KindMemberCert, applyMemberCertificate, requireAdmin),
}

// ClusterCertificate is the body of "cluster.certificate": it replaces the cluster certificate on all
// members. It is rejected with NotClustered. It is rejected with Conflict if the certificate has changed since the
// proposer saw it, or if the live tokens have, which are to be reissued.
type ClusterCertificate struct {
	// Expect is Cluster.CertificateHash as the proposer saw it.
	Expect      string `json:"expect"`
	Certificate string `json:"certificate"`
	Key         string `json:"key"`
	// Fingerprint is that of Certificate.
	Fingerprint string `json:"fingerprint"`
	// Supplied is true if an administrator supplied the certificate: the cluster never renews it.
	Supplied bool `json:"supplied,omitempty"`
	// Endorsement is the PEM of the current key's signature over Certificate. It lets clients that have pinned the
	// current or an earlier certificate accept the new one. If it is empty, they do not.
	Endorsement string    `json:"endorsement,omitempty"`
	Until       time.Time `json:"until,omitzero"`
	// Reissue is for a certificate without an endorsement. It has a new secret for each live join token: if the key is
	// rotated because it was compromised, the old secrets may be, too.
	Reissue []TokenReissue `json:"reissue,omitempty"`
}

// TokenReissue gives a live token a new secret, and so a new hash and a new operation.
type TokenReissue struct {
	// Hash is the token's current hash.
	Hash         string `json:"hash"`
	NewHash      string `json:"new_hash"`
	NewSecret    string `json:"new_secret"`
	NewOperation string `json:"new_operation"`
}

// CertificateHash is a SHA-256 of the cluster's certificate as it is stored, in hex.
func (c Cluster) CertificateHash() string {
	sum := sha256.Sum256([]byte(c.Certificate))
	return hex.EncodeToString(sum[:])
}

func applyClusterCertificate(tx *transaction, b *ClusterCertificate) (any, error) {
	c := clusterOf(tx.Txn)
	switch {
	case !c.Enabled:
		return nil, refuse(api.NotClustered)
	case b.Expect != c.CertificateHash():
		return nil, api.Errorf(api.Conflict, "The cluster certificate was replaced concurrently").WithHint("try again")
	case b.Certificate == "" || b.Key == "":
		return nil, badRequest("a cluster needs a certificate and its key")
	}
	if err := checkKey("fingerprint", b.Fingerprint); err != nil {
		return nil, err
	}
	if tx.isKnown(b.Fingerprint) {
		return nil, api.Errorf(api.CertInvalid,
			"The certificate belongs to a member or a client, which every member could impersonate with its key").
			WithHint("generate a new key pair")
	}
	if b.Endorsement == "" {
		if err := tx.reissueTokens(b); err != nil {
			return nil, err
		}
		c.Endorsements, c.RotateKey, c.KeyExposedTo = nil, false, nil
		if tx.view().HasMesh() {
			c.MeshEpoch++
		}
	} else {
		tx.updateTokenFingerprints(b.Fingerprint)
		c.Endorsements = tx.endorsed(c.Endorsements, Endorsement{c.Certificate, b.Endorsement, b.Until})
	}
	c.Certificate, c.Key, c.Fingerprint, c.Supplied = b.Certificate, b.Key, b.Fingerprint, b.Supplied
	clusterTable.put(tx, &c)
	if b.Endorsement == "" {
		tx.countRevocation(true)
	}
	tx.emit("cluster-certificate-updated", "/1.0/cluster/certificate", nil)
	return nil, nil
}

// maxKeyExposures bounds Cluster.KeyExposedTo.
const maxKeyExposures = 8

// exposeKey records that a member has left without deleting its copy of the cluster key.
func (tx *transaction) exposeKey(member string) {
	c := clusterOf(tx.Txn)
	if !tx.has(FeatureExposedKey) || slices.Contains(c.KeyExposedTo, member) {
		return
	}
	names := append(slices.Clone(c.KeyExposedTo), member)
	c.KeyExposedTo = names[max(len(names)-maxKeyExposures, 0):]
	clusterTable.put(tx, &c)
}

// endorsed returns links with next at the end, without links that have expired or are too many.
func (tx *transaction) endorsed(links []Endorsement, next Endorsement) []Endorsement {
	links = append(slices.Clone(links), next)
	// Links before an expired one lead nowhere.
	for i, link := range slices.Backward(links) {
		if tx.now.After(link.Until) {
			links = links[i+1:]
			break
		}
	}
	return links[max(0, len(links)-MaxEndorsements):]
}

// updateTokenFingerprints makes the live tokens name the new certificate when they are listed. A token handed out
// earlier names the old certificate, from which the endorsement leads to the new one.
func (tx *transaction) updateTokenFingerprints(fingerprint string) {
	for _, t := range tokenTable.list(tx.Txn, "name") {
		t = t.Clone()
		t.Fingerprint = fingerprint
		tokenTable.put(tx, t)
		tx.emit("", "", t)
	}
}

// reissueTokens revokes each live token, aborts any join under it, and issues a replacement.
func (tx *transaction) reissueTokens(b *ClusterCertificate) error {
	live := tokenTable.list(tx.Txn, "name")
	if len(live) != len(b.Reissue) {
		return api.Errorf(api.Conflict, "The join tokens were changed concurrently").WithHint("try again")
	}
	for _, r := range b.Reissue {
		t, ok := tokenTable.get(tx.Txn, primary, r.Hash)
		if !ok || t.Ended != "" {
			return api.Errorf(api.Conflict, "The join tokens were changed concurrently").WithHint("try again")
		}
		next := &Token{
			Hash: r.NewHash, Secret: r.NewSecret, Name: t.Name, Operation: r.NewOperation, Issuer: t.Issuer, Fingerprint: b.Fingerprint,
			Addresses: t.Addresses, CreatedAt: tx.now, ExpiresAt: t.ExpiresAt, Replaces: t.Replaces,
			Client: t.Client, Mesh: t.Mesh, MeshEndpoint: t.MeshEndpoint, MeshPort: t.MeshPort,
		}
		if tx.has(featureMesh) { // earlier versions have forgotten what the token admits
			next.Returns, next.Witness = t.Returns, t.Witness
		}
		if err := checkToken(tx, next); err != nil {
			return err
		}
		tx.revoke(t)
		tx.addToken(next)
	}
	return nil
}

func (b ClusterCertificate) String() string {
	return fmt.Sprintf("cluster certificate %.12s, key [redacted], %d tokens issued anew", b.Fingerprint, len(b.Reissue))
}

// Format implements fmt.Formatter.
func (b ClusterCertificate) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, b.String()) }

// LogValue implements slog.LogValuer.
func (b ClusterCertificate) LogValue() slog.Value { return slog.StringValue(b.String()) }

func (r TokenReissue) String() string {
	return "token " + r.NewOperation + " in place of another, secret [redacted]"
}

// Format implements fmt.Formatter.
func (r TokenReissue) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, r.String()) }

// LogValue implements slog.LogValuer.
func (r TokenReissue) LogValue() slog.Value { return slog.StringValue(r.String()) }

// MemberCertificate is the body of "member.certificate": a member gets another certificate of its own. It
// is rejected with MemberNotFound, with CertTaken if the certificate is known already, and with Conflict if the
// member's certificate has changed since the proposer saw it. It is idempotent.
type MemberCertificate struct {
	ID string `json:"id"`
	// Expect is Member.Fingerprint as the proposer saw it.
	Expect      string `json:"expect"`
	Certificate string `json:"certificate"`
	Fingerprint string `json:"fingerprint"`
	// Endorsement is the PEM of the current key's signature over Certificate, valid until Until.
	Endorsement string    `json:"endorsement"`
	Until       time.Time `json:"until"`
	// Shown reports that the member already presents Certificate. The previous one is then no longer accepted.
	Shown bool `json:"shown,omitempty"`
}

func applyMemberCertificate(tx *transaction, b *MemberCertificate) (any, error) {
	m, ok := activeMember(tx.Txn, b.ID)
	if !ok {
		return nil, refuse(api.MemberNotFound)
	}
	m = m.Clone()
	switch {
	case m.Fingerprint == b.Fingerprint && !b.Shown:
		return nil, nil
	case m.Fingerprint == b.Fingerprint:
		m.Former = ""
		memberTable.put(tx, m)
		return nil, nil
	case b.Shown || m.Fingerprint != b.Expect:
		return nil, api.Errorf(api.Conflict, "The certificate of member %q was replaced concurrently", m.Name).WithHint("try again")
	case b.Certificate == "":
		return nil, badRequest("a member needs a certificate")
	}
	if err := checkKey("fingerprint", b.Fingerprint); err != nil {
		return nil, err
	}
	if tx.isKnown(b.Fingerprint) {
		return nil, refuse(api.CertTaken)
	}
	m.Endorsements = tx.endorsed(m.Endorsements, Endorsement{m.Certificate, b.Endorsement, b.Until})
	m.Former, m.Certificate, m.Fingerprint = m.Fingerprint, b.Certificate, b.Fingerprint
	memberTable.put(tx, m)
	tx.emit("cluster-member-updated", source("/1.0/cluster/members", m.Name), nil)
	return nil, nil
}

// memberByFingerprint finds a member by its current certificate, or by the previous one that it may still present.
func memberByFingerprint(txn *memdb.Txn, fingerprint string) (*Member, bool) {
	if m, ok := memberTable.get(txn, "fingerprint", fingerprint); ok {
		return m, true
	}
	return memberTable.get(txn, "former", fingerprint)
}
