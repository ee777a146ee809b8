package api

import (
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
)

// maxCandidates limits the certificates that an error names.
const maxCandidates = 10

// minFingerprintPrefix is the length from which a text may be the beginning of a fingerprint. A shorter one, such as "db", is a name.
// It would otherwise match another client by chance, also if the certificate of that name is gone.
const minFingerprintPrefix = 6

// matchingCertificates returns the certificates that have the name text, or whose fingerprints begin with it. A whole fingerprint is
// never ambiguous, whatever the names are.
func matchingCertificates(text string, c *caller, view *raftstore.View) []api.Certificate {
	prefix := strings.ToLower(text)
	if found := c.certificates(view, prefix); len(found) == 1 && found[0].Fingerprint == prefix {
		return found
	}
	return collect.Filter(c.certificates(view, ""), func(cert api.Certificate) bool {
		return cert.Name == text || len(prefix) >= minFingerprintPrefix && strings.HasPrefix(cert.Fingerprint, prefix)
	})
}

// errAmbiguousCertificate names the candidates, but only to an administrator.
func errAmbiguousCertificate(found []api.Certificate, c *caller) error {
	message := "More than one certificate matches"
	if c.admin() {
		names := collect.Map(found[:min(len(found), maxCandidates)], func(cert api.Certificate) string {
			return fmt.Sprintf("%.12s (%s %.64q)", cert.Fingerprint, cert.Type, cert.Name)
		})
		message += ": " + strings.Join(names, ", ")
	}
	if c.admin() && len(found) > maxCandidates {
		message += fmt.Sprintf(", and %d more", len(found)-maxCandidates)
	}
	return api.Errorf(api.BadRequest, "%s", message).WithHint("use the fingerprint; incus config trust list -c nF shows it in full")
}
