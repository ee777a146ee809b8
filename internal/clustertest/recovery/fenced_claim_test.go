package recovery_test

import (
	"errors"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

// The dialogue of Incus's client claims the token with the server's key, and ignores status 409.
func TestClaimWithTheKeyOfAFencedMemberNamesThePreseed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
		disasters["recovery"](c, m1, m2, m3)
		fenced, _ := m1.View().MemberByName("m2")
		claim := api.CertificatesPost{
			Name: "m2", Type: api.CertificateServer, Certificate: fenced.Certificate, TrustToken: fixture.ReplacementToken(m1, "m2"),
		}
		if err := m1.Do(c.Context(), "POST", "/1.0/certificates", claim, nil); !errors.Is(err, api.MemberFenced) ||
			!strings.Contains(err.Error(), "--preseed") {
			t.Errorf("claim: %v", err)
		}
	})
}
