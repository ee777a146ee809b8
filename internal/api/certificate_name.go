package api

import (
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/raftstore"
)

// maxCandidates limits the certificates that an error names.
const maxCandidates = 10

// addNamesakes adds the certificates with the name text to those whose fingerprints begin with it. A whole fingerprint is never
// ambiguous, whatever the names are.
func addNamesakes(found []api.Certificate, text string, c *caller, view *raftstore.View) []api.Certificate {
	prefix := strings.ToLower(text)
	if len(found) == 1 && found[0].Fingerprint == prefix {
		return found
	}
	for _, cert := range c.certificates(view, "") {
		if cert.Name == text && !strings.HasPrefix(cert.Fingerprint, prefix) {
			found = append(found, cert)
		}
	}
	return found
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
