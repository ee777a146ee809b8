package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"
	"unicode"

	"incusd/internal/shared/endorsement"
)

// Usage says whether a certificate is for a server or for a client. It is never for both.
type Usage int

// Usages of a certificate.
const (
	Server Usage = iota
	Client
)

const (
	// validity is how long certificates are valid. Incus uses the same time.
	validity = 10 * 365 * 24 * time.Hour
	// early is how long before its making a certificate becomes valid. Machines often make one at their first start,
	// before the network has set their clock, and the clocks of others may be hours behind.
	early = 3 * 24 * time.Hour
	// unspecified is the DNS name of a server certificate that was made without names. Clients that pin a certificate
	// use its first DNS name, so there must be one.
	unspecified = "unspecified"

	organization = "Linux Containers"
	unknown      = "UNKNOWN"
)

// A KeyPair is a certificate with its private key. In logs, in JSON and with every verb of fmt, only its fingerprint
// is printed.
type KeyPair struct {
	Cert *x509.Certificate
	// TLS is the pair as crypto/tls needs it, with the certificate's chain.
	TLS tls.Certificate
	// CertPEM and KeyPEM are the contents of the files. The key is in the form SEC1 for ECDSA and PKCS#1 for RSA,
	// unless the user supplied another form.
	CertPEM, KeyPEM []byte
}

// Fingerprint returns the fingerprint of the pair's certificate.
func (k *KeyPair) Fingerprint() string { return Fingerprint(k.Cert) }

// redacted returns the only text that is ever printed of a pair.
func (k KeyPair) redacted() string {
	if k.Cert == nil {
		return "key pair [redacted]"
	}
	return "key pair " + Fingerprint(k.Cert) + " [redacted]"
}

// Format keeps the key out of the output of every verb of fmt.
func (k KeyPair) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, k.redacted()) }

// LogValue keeps the key out of the logs.
func (k KeyPair) LogValue() slog.Value { return slog.StringValue(k.redacted()) }

// MarshalJSON keeps the key out of JSON, also when the pair is inside another value.
func (k KeyPair) MarshalJSON() ([]byte, error) { return json.Marshal(k.redacted()) }

// Generate makes a new self-signed pair, which has been valid for some days already. hosts are the DNS names and IP
// addresses in the certificate; see LocalHosts.
func Generate(usage Usage, hosts ...string) (*KeyPair, error) {
	return GenerateAt(time.Now(), usage, hosts...)
}

// GenerateAt is Generate with a given clock.
func GenerateAt(now time.Time, usage Usage, hosts ...string) (*KeyPair, error) {
	return GenerateOn(nil, now, usage, hosts...)
}

// GenerateOn is GenerateAt with a given curve. A nil curve means P-384, which Incus uses.
func GenerateOn(curve elliptic.Curve, now time.Time, usage Usage, hosts ...string) (*KeyPair, error) {
	if curve == nil {
		curve = elliptic.P384()
	}
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a private key: %w", err)
	}
	template, err := certificateTemplate(now, usage, hosts)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("create a certificate: %w", err)
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode a private key: %w", err)
	}
	return NewKeyPair(
		pem.EncodeToMemory(&pem.Block{Type: blockCertificate, Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}),
	)
}

func certificateTemplate(now time.Time, usage Usage, hosts []string) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 128))
	if err != nil {
		return nil, fmt.Errorf("generate a serial number: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{Organization: []string{organization}, CommonName: userName() + "@" + hostName()},
		NotBefore:             now.UTC().Add(-early),
		NotAfter:              now.UTC().Add(validity - early),
		KeyUsage:              x509.KeyUsageKeyEncipherment | x509.KeyUsageDigitalSignature,
		BasicConstraintsValid: true,
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	switch usage {
	case Client:
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	default:
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		if len(template.DNSNames) == 0 {
			template.DNSNames = []string{unspecified}
		}
	}
	return template, nil
}

// LocalHosts returns the names for the certificate of a server or cluster: the loopback addresses and this machine's
// host name, if a certificate can contain that name.
func LocalHosts() []string {
	hosts := []string{"127.0.0.1", "::1"}
	name := hostName()
	isASCII := strings.IndexFunc(name, func(r rune) bool { return r > unicode.MaxASCII }) < 0
	if name == unknown || !isASCII {
		return hosts
	}
	return append([]string{name}, hosts...)
}

func hostName() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return unknown
	}
	return name
}

func userName() string {
	u, err := user.Current()
	if err != nil || u.Username == "" {
		return unknown
	}
	return u.Username
}

// NewKeyPair makes a pair from the PEM of its certificate and of its key. Further certificates in certPEM are its
// chain. The key may be ECDSA, RSA or Ed25519. It fails if certificate and key do not belong together.
func NewKeyPair(certPEM, keyPEM []byte) (*KeyPair, error) {
	if len(certPEM) > maxMaterial || len(keyPEM) > maxMaterial {
		return nil, fmt.Errorf("certificate or key is longer than %d bytes", maxMaterial)
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	if pair.Leaf == nil {
		return nil, errors.New("no certificate found")
	}
	return &KeyPair{Cert: pair.Leaf, TLS: pair, CertPEM: certPEM, KeyPEM: keyPEM}, nil
}

// Endorse signs with the pair's key that next replaces the pair's certificate; see package endorsement. It returns
// the endorsement as PEM.
func (k *KeyPair) Endorse(next *x509.Certificate, now, until time.Time) (string, error) {
	e, err := endorsement.Sign(k.Cert, k.TLS.PrivateKey, next, now, until)
	if err != nil {
		return "", err
	}
	return EncodePEM(e), nil
}

// Chained returns the same pair, which also shows the certificates of links. Each link is PEM; only its first
// certificate is used. CertPEM and KeyPEM stay the same.
func (k *KeyPair) Chained(links ...string) (*KeyPair, error) {
	out := *k
	out.TLS.Certificate = slices.Clone(k.TLS.Certificate)
	for _, link := range links {
		cert, err := ParseCertificate(link)
		if err != nil {
			return nil, err
		}
		out.TLS.Certificate = append(out.TLS.Certificate, cert.Raw)
	}
	return &out, nil
}

// Generated reports whether the certificate looks like one that Generate made: it is self-signed, and has the
// organization that only Generate uses. A certificate that an administrator supplied does not look like that.
func (k *KeyPair) Generated() bool {
	c := k.Cert
	return slices.Equal(c.Subject.Organization, []string{organization}) && bytes.Equal(c.RawIssuer, c.RawSubject) &&
		c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}
