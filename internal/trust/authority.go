package trust

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"incusd/internal/base/durable"
)

// Files of an Authority in the state directory.
const (
	authorityFile   = "server.ca"
	revocationsFile = "ca.crl"
)

// maxRevocations is the longest list of revoked certificates that is read, in bytes. Each certificate takes about 40.
const maxRevocations = 16 << 20

// An Authority is the certificate authority that must have signed the certificates of clients, if a server has one. A
// nil Authority stands for a server without one: it refuses no certificate, and gives none any trust.
type Authority struct {
	roots   *x509.CertPool
	revoked map[string]bool // serial numbers
}

// LoadAuthority reads dir/server.ca and, if it exists, dir/ca.crl, the list of certificates that the authority has
// revoked. It returns nil if there is no server.ca. Its errors name the file. It fails if a file cannot be read,
// because that must not look like a server without an authority.
func LoadAuthority(dir string) (*Authority, error) {
	file := filepath.Join(dir, authorityFile)
	text, err := readFile(file)
	if err != nil {
		return nil, durable.IgnoreMissing(err)
	}
	ca, err := ParseCertificate(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if !ca.IsCA {
		return nil, fmt.Errorf("%s is not a CA certificate: it may not sign other certificates", file)
	}
	a := &Authority{roots: x509.NewCertPool(), revoked: make(map[string]bool)}
	a.roots.AddCert(ca)
	return a, a.readRevocations(filepath.Join(dir, revocationsFile), ca)
}

func (a *Authority) readRevocations(file string, ca *x509.Certificate) error {
	der, err := readUpTo(file, maxRevocations)
	if err != nil {
		return durable.IgnoreMissing(err)
	}
	if block, _ := pem.Decode(der); block != nil {
		der = block.Bytes
	}
	list, err := x509.ParseRevocationList(der)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if err := list.CheckSignatureFrom(ca); err != nil {
		return fmt.Errorf("%s is not signed by %s: %w", file, authorityFile, err)
	}
	for _, entry := range list.RevokedCertificateEntries {
		a.revoked[entry.SerialNumber.String()] = true
	}
	return nil
}

// Allows reports whether cert, which is in the trust store, may be used at the time now. If there is an authority, it
// must have signed the certificate and not revoked it.
func (a *Authority) Allows(cert *x509.Certificate, now time.Time) bool {
	return a == nil || a.signed(cert, now)
}

// Vouches reports whether cert belongs to a client that is trusted only because the authority has signed its
// certificate. The certificate must be for clients only. One that is also for servers may have been a cluster's
// certificate, whose key other people have.
func (a *Authority) Vouches(cert *x509.Certificate, now time.Time) bool {
	return a != nil && a.signed(cert, now) &&
		slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageClientAuth) && !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
}

func (a *Authority) signed(cert *x509.Certificate, now time.Time) bool {
	_, err := cert.Verify(x509.VerifyOptions{Roots: a.roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	return err == nil && !a.revoked[cert.SerialNumber.String()]
}
