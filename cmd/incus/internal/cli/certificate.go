package cli

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"

	"incusd/api"
	"incusd/cmd/incus/internal/document"
)

// ReadKeyPair reads a certificate and its key as PEM. One of the files may be stdin.
func (a *App) ReadKeyPair(certFile, keyFile string) (certificate, key string, err error) {
	if certFile == StdStream && keyFile == StdStream {
		return "", "", api.Errorf(api.BadRequest, "Stdin cannot be both the certificate and its key").WithHint("pass one of them as a file")
	}
	if certificate, err = a.readPEM("certificate", certFile, document.Certificates); err != nil {
		return "", "", err
	}
	key, err = a.readPEM("certificate key", keyFile, document.Key)
	return certificate, key, err
}

// readPEM reads the PEM blocks of the given kind from the file name. what describes the file in errors.
func (a *App) readPEM(what, name, kind string) (string, error) {
	data, err := a.ReadFile(name)
	switch {
	case os.IsNotExist(err):
		return "", api.Errorf(api.NotFound, "Could not find %s file path: %s", what, name).WithHint("specify the paths of two PEM files: first the certificate, then its key")
	case err != nil:
		return "", fmt.Errorf("Could not read %s file: %w", what, err)
	case len(data) > maxPEMSize:
		return "", api.Errorf(api.TooLarge, "Could not read %s file: %s has more than %d bytes", what, name, maxPEMSize)
	}
	text, err := document.PEM(data, kind)
	if err != nil {
		return "", api.Errorf(api.CertInvalid, "Could not read %s file: %s: %v", what, name, err).WithHint("specify two PEM files: first the certificate, then its key")
	}
	return text, nil
}

// maxPEMSize limits the size of a certificate or key file, in bytes.
const maxPEMSize = 64 << 10

// ParseCertificate parses the first block of a PEM text as a certificate.
func ParseCertificate(text string) (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, fmt.Errorf("Invalid certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// EncodeCertificate returns the PEM encoding of a certificate.
func EncodeCertificate(certificate *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw}))
}
