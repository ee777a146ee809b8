// Package endorsement lets a client that trusts a certificate find its way to the certificate that has replaced it.
//
// An administrator who replaces a certificate still has the old key. With that key a statement about the new
// certificate is signed: the endorsement. In each handshake a server sends the new certificate, followed by the
// endorsement and the old certificate. A client that knows only the old fingerprint finds the old certificate by it,
// and follows the signature to the key of the handshake. If a certificate was replaced several times, the
// endorsements form a chain.
//
// An endorsement is itself a certificate. It has the subject and the key of the new certificate, and is issued by the
// old one, in the way in which authorities certify each other. So a client that uses the old certificate as its root,
// and verifies by the rules of X.509, also accepts the new one, if the names fit.
//
// The package knows nothing of clusters, files or connections.
package endorsement

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	// maxChain is how many of a server's certificates are checked. Checking more would only take time.
	maxChain = 32
	// early is how long before its making an endorsement becomes valid, at least.
	early = 24 * time.Hour
)

// mark is the URI in every endorsement. The old key may have signed other certificates, too, and those must not count
// as its successors.
var mark = url.URL{Scheme: "urn", Opaque: "incus:endorsement:1"}

// ErrNone says that the known certificate has not endorsed the one that is shown.
var ErrNone = errors.New("the presented certificate is neither the trusted one nor endorsed by it")

// Sign endorses next with old and its key. The endorsement is valid until the given time. It becomes valid together
// with old, or a little before now if that is earlier, because the clock may be wrong.
func Sign(old *x509.Certificate, key crypto.PrivateKey, next *x509.Certificate, now, until time.Time) (*x509.Certificate, error) {
	begins := now.Add(-early)
	if old.NotBefore.Before(begins) {
		begins = old.NotBefore
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 128))
	if err != nil {
		return nil, fmt.Errorf("generate a serial number: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber:          serial,
		RawSubject:            next.RawSubject,
		NotBefore:             begins.UTC(),
		NotAfter:              until.UTC(),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
		// The URI also keeps the X.509 verification from taking the endorsement for next itself; see alreadyInChain
		// in crypto/x509.
		URIs: []*url.URL{&mark},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, old, next.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("endorse a certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// Follow returns nil if the first certificate of chain, which a server has shown in a handshake, has the known
// fingerprint, or is endorsed by the certificate with that fingerprint. Otherwise it fails with ErrNone.
//
// An endorsement must not have expired at the time now. When it became valid is not checked, and neither are the
// dates of the other certificates. The clock that was used to make them may have been wrong, and their signer could
// have written any date.
func Follow(chain []*x509.Certificate, known string, now time.Time) error {
	if len(chain) == 0 {
		return ErrNone
	}
	shown := chain[0]
	if same(fingerprint(shown), known) {
		return nil
	}
	chain = chain[:min(len(chain), maxChain)]
	at := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return same(fingerprint(c), known) })
	if at < 0 {
		return ErrNone
	}
	holders := []*x509.Certificate{chain[at]}
	left := slices.DeleteFunc(slices.Clone(chain), func(c *x509.Certificate) bool { return !isEndorsement(c) || now.After(c.NotAfter) })
	for len(holders) > 0 {
		holder := holders[0]
		holders = holders[1:]
		if bytes.Equal(holder.RawSubjectPublicKeyInfo, shown.RawSubjectPublicKeyInfo) {
			return nil // the handshake has proved that the server has this key
		}
		left = slices.DeleteFunc(left, func(e *x509.Certificate) bool {
			signed := bytes.Equal(e.RawIssuer, holder.RawSubject) &&
				holder.CheckSignature(e.SignatureAlgorithm, e.RawTBSCertificate, e.Signature) == nil
			if signed {
				holders = append(holders, e)
			}
			return signed
		})
	}
	return ErrNone
}

func isEndorsement(c *x509.Certificate) bool {
	return c.IsCA && slices.ContainsFunc(c.URIs, func(u *url.URL) bool { return *u == mark })
}

// same compares fingerprints. People and other programs may write them in upper case.
func same(a, b string) bool { return a != "" && strings.EqualFold(a, b) }

func fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:])
}
