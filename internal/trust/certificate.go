package trust

import (
	"bytes"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"strings"
	"time"

	"incusd/api"
)

const (
	// maxMaterial is the longest text that is read as a certificate or key, in bytes.
	maxMaterial = 64 << 10
	// minRSABits is the shortest RSA key that may be trusted.
	minRSABits = 2048

	blockCertificate = "CERTIFICATE"
)

// ParseCertificate reads one certificate from PEM or from the base64 of its DER. The protocol allows both forms in a
// request. Of a PEM chain it reads the first certificate. It fails with api.CertInvalid. It does not check dates; see
// CheckValid.
func ParseCertificate(text string) (*x509.Certificate, error) {
	if len(text) > maxMaterial {
		return nil, invalid("longer than %d bytes", maxMaterial)
	}
	der, err := certificateDER(strings.TrimSpace(text))
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, invalid("%v", err)
	}
	return cert, nil
}

func certificateDER(text string) ([]byte, error) {
	if text == "" {
		return nil, invalid("it is empty")
	}
	if strings.HasPrefix(text, "-----BEGIN ") {
		block, _ := pem.Decode([]byte(text))
		switch {
		case block == nil:
			return nil, invalid("the PEM block is corrupt or truncated")
		case block.Type != blockCertificate:
			return nil, invalid("found a PEM block of type %q, expected %q", block.Type, blockCertificate)
		}
		return block.Bytes, nil
	}
	// Some tools wrap base64 lines, so white space inside is no error.
	der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(text), ""))
	if err != nil {
		return nil, invalid("it is neither PEM nor base64-encoded DER")
	}
	return der, nil
}

func invalid(format string, args ...any) error {
	return api.Errorf(api.CertInvalid, "Invalid certificate material: "+format, args...)
}

// EncodePEM returns cert as PEM, with a newline at the end.
func EncodePEM(cert *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: blockCertificate, Bytes: cert.Raw}))
}

// Fingerprint returns the lower-case hex SHA-256 of the DER certificate.
func Fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:])
}

// Same reports whether two certificates have the same bytes. A nil certificate is not the same as any other.
func Same(a, b *x509.Certificate) bool {
	return a != nil && b != nil && bytes.Equal(a.Raw, b.Raw)
}

// CheckValid fails if cert may not be trusted at the time now. Before the certificate is valid it fails with
// api.ClockSkew: a server's new certificate is valid at once, so a clock must be wrong. After its end, or for a weak
// key, it fails with api.CertInvalid.
func CheckValid(cert *x509.Certificate, now time.Time) error {
	if now.Before(cert.NotBefore) {
		// Certificates have whole seconds, so the hint is rounded up to whole seconds, too.
		wait := (cert.NotBefore.Sub(now) + time.Second - 1).Truncate(time.Second)
		return api.Errorf(api.ClockSkew, "The provided certificate isn't valid yet").
			WithHint("it becomes valid in %s by this server's clock: synchronize both clocks, for example with NTP; if they are correct, generate a new certificate", wait)
	}
	if now.After(cert.NotAfter) {
		return api.Errorf(api.CertInvalid, "The provided certificate is expired").
			WithHint("it expired at %s: generate a new certificate, or correct this server's clock", cert.NotAfter.UTC().Format(time.RFC3339))
	}
	if key, ok := cert.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() < minRSABits {
		return api.Errorf(api.CertInvalid, "RSA key is too weak (minimum of %dbit)", minRSABits).
			WithHint("generate a new key pair, preferably ECDSA P-384")
	}
	return nil
}

// RenewBefore is how long before its end a server or cluster renews a certificate that it made itself. If the renewal
// fails, half a year is left for somebody to notice.
const RenewBefore = 182 * 24 * time.Hour

// RenewalDue reports whether a certificate must be renewed at the time now. It is close to its end, or it is not
// valid yet, because a wrong clock made it.
func RenewalDue(cert *x509.Certificate, now time.Time) bool {
	return now.Before(cert.NotBefore) || now.After(cert.NotAfter.Add(-RenewBefore))
}
