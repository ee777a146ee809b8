package document

import (
	"cmp"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Kinds of PEM content. Each is a suffix of the block type.
const (
	Certificates = "CERTIFICATE"
	Key          = "PRIVATE KEY"
)

// Certificate returns the first certificate in a file. The file is PEM, with any other text around it, or DER, which
// may be in base64.
func Certificate(data []byte) (*x509.Certificate, error) {
	text, err := PEM(data, Certificates)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode([]byte(text))
	if block == nil || block.Type != Certificates {
		return nil, errors.New("it contains a key, not a certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// pemBlock matches a PEM block, even if its line breaks are damaged.
var pemBlock = regexp.MustCompile(`-----BEGIN ([A-Z0-9 ]+)-----([^-]*)-----END ([A-Z0-9 ]+)-----`)

// PEM returns the blocks of the wanted kind in data, without surrounding text. If there are none, it returns the other
// blocks. It also accepts DER, and PEM whose lines are indented, joined, or escaped as \n.
func PEM(data []byte, wanted string) (string, error) {
	if kind := derType(data); kind != "" {
		return encodePEM(kind, data), nil
	}
	text, err := Text(data)
	if err != nil {
		return "", err
	}
	text = strings.ReplaceAll(text, `\n`, "\n")
	var found, others strings.Builder
	for _, block := range pemBlock.FindAllStringSubmatch(text, -1) {
		lines, err := restoreBlock(block)
		if err != nil {
			return "", err
		}
		if strings.HasSuffix(block[1], wanted) {
			found.WriteString(lines)
		} else {
			others.WriteString(lines)
		}
	}
	if found.Len()+others.Len() > 0 {
		return cmp.Or(found.String(), others.String()), nil
	}
	der, err := fromBase64(text)
	if kind := derType(der); err == nil && kind != "" {
		return encodePEM(kind, der), nil
	}
	if strings.Contains(text, "-----BEGIN ") {
		return "", errors.New(`it is truncated: the line "-----END …-----" is missing`)
	}
	return "", errors.New(`it is not PEM, which begins with a line "-----BEGIN …-----"`)
}

// restoreBlock restores the line breaks of a block.
func restoreBlock(block []string) (string, error) {
	kind, body := block[1], block[2]
	if strings.Contains(body, ":") { // headers of an encrypted key, where line breaks matter
		return block[0] + "\n", nil
	}
	der, err := fromBase64(body)
	if err != nil {
		return "", fmt.Errorf("the %s in it is damaged (%w): copy it again", strings.ToLower(kind), err)
	}
	return encodePEM(kind, der), nil
}

// derType returns the PEM block type for DER data, or "" if it is neither a certificate nor a key.
func derType(data []byte) string {
	if _, err := x509.ParseCertificate(data); err == nil {
		return Certificates
	}
	if _, err := x509.ParsePKCS8PrivateKey(data); err == nil {
		return "PRIVATE KEY"
	}
	if _, err := x509.ParseECPrivateKey(data); err == nil {
		return "EC PRIVATE KEY"
	}
	if _, err := x509.ParsePKCS1PrivateKey(data); err == nil {
		return "RSA PRIVATE KEY"
	}
	return ""
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func fromBase64(text string) ([]byte, error) {
	return base64.StdEncoding.DecodeString(strings.Join(strings.Fields(text), ""))
}
