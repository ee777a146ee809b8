package trust

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

// CheckPair reads a pair of PEM texts that an administrator supplies for servers, and checks that it can be shown to
// clients from the time now on. It fails with api.TooLarge, with api.BadRequest for texts that are no PEM, and with
// api.CertInvalid and api.ClockSkew.
func CheckPair(certPEM, keyPEM string, now time.Time) (*KeyPair, error) {
	for _, part := range []struct{ what, text string }{{"certificate", certPEM}, {"private key", keyPEM}} {
		if len(part.text) > maxMaterial {
			return nil, api.Errorf(api.TooLarge, "The %s has %d bytes, the limit is %d", part.what, len(part.text), maxMaterial).
				WithHint("send only the certificate, its intermediates and its key")
		}
	}
	if err := checkPEM(certPEM, func(kind string) bool { return kind == blockCertificate }); err != nil {
		return nil, api.Errorf(api.BadRequest, "Certificate must be base64 encoded PEM certificate: %v", err)
	}
	if err := checkPEM(keyPEM, func(kind string) bool { return strings.HasSuffix(kind, "PRIVATE KEY") }); err != nil {
		return nil, api.Errorf(api.BadRequest, "Private key must be base64 encoded PEM key: %v", err)
	}
	cert, err := ParseCertificate(certPEM)
	if err != nil {
		return nil, err
	}
	if err := CheckValid(cert, now); err != nil {
		return nil, err
	}
	if len(cert.ExtKeyUsage)+len(cert.UnknownExtKeyUsage) > 0 &&
		!slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth) && !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return nil, api.Errorf(api.CertInvalid, "The provided certificate is not valid for server authentication").
			WithHint("have it issued with the extended key usage serverAuth")
	}
	pair, err := NewKeyPair([]byte(certPEM), []byte(keyPEM))
	if err != nil {
		// The errors of crypto/tls describe only the form of the key, so this message does not contain the key.
		return nil, api.Errorf(api.CertInvalid, "The certificate and the private key cannot be used together: %s", strings.TrimPrefix(err.Error(), "tls: ")).
			WithHint("send the certificate's own key, unencrypted: ECDSA, RSA or Ed25519")
	}
	return pair, nil
}

// checkPEM refuses a text unless wanted accepts the type of its first PEM block.
func checkPEM(text string, wanted func(kind string) bool) error {
	block, _ := pem.Decode([]byte(text))
	switch {
	case block == nil:
		return fmt.Errorf("no PEM block found")
	case strings.Contains(block.Type, "ENCRYPTED") || block.Headers["DEK-Info"] != "":
		return fmt.Errorf("it is encrypted; decrypt it first")
	// openssl ecparam writes a block with the curve before the key.
	case block.Type == "EC PARAMETERS", wanted(block.Type):
		return nil
	}
	return fmt.Errorf("the first PEM block is %q", block.Type)
}
