package document

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"

	"incusd/client/clienttest"
)

func TestCommonCertificateEncodingsAreAccepted(t *testing.T) {
	pair, other := clienttest.Pair(t, nil), clienttest.Pair(t, nil)
	block := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	plain, secret := block("CERTIFICATE", pair.Leaf.Raw), block("PRIVATE KEY", key)
	for name, text := range map[string]string{
		"plain":                plain,
		"of Windows":           "\uFEFF" + strings.ReplaceAll(plain, "\n", "\r\n"),
		"of an old Mac":        strings.ReplaceAll(plain, "\n", "\r"),
		"with text before it":  "Certificate:\n    Version: 3 (0x2)\n" + plain,
		"a chain":              plain + block("CERTIFICATE", other.Leaf.Raw),
		"behind its key":       secret + plain,
		"indented":             "  " + strings.ReplaceAll(plain, "\n", "\n  "),
		"in one line":          strings.ReplaceAll(plain, "\n", " "),
		"from a string":        strings.ReplaceAll(plain, "\n", `\n`),
		"without an end of it": strings.TrimSpace(plain),
		"DER":                  string(pair.Leaf.Raw),
		"DER in base64":        base64.StdEncoding.EncodeToString(pair.Leaf.Raw) + "\n",
	} {
		if cert, err := Certificate([]byte(text)); err != nil || !cert.Equal(pair.Leaf) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, text := range map[string]string{
		"DER": string(key), "behind its parameters": block("EC PARAMETERS", []byte{6, 1, 1}) + secret, "with its certificate": plain + secret,
	} {
		if got, err := PEM([]byte(text), Key); err != nil || got != secret {
			t.Errorf("a key, %s: %q, %v", name, got, err)
		}
	}
	for text, want := range map[string]string{
		secret:                  "it contains a key, not a certificate",
		plain[:len(plain)/2]:    `it is truncated: the line "-----END …-----" is missing`,
		"hello":                 `it is not PEM, which begins with a line "-----BEGIN …-----"`,
		"":                      `it is not PEM, which begins with a line "-----BEGIN …-----"`,
		plain[:60] + plain[61:]: "the certificate in it is damaged (illegal base64 data at input byte",
	} {
		if _, err := Certificate([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
