package conf

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"incusd/api"
)

// Modes of the files and directories that this package creates.
const (
	configMode fs.FileMode = 0o600
	keyMode    fs.FileMode = 0o600
	certMode   fs.FileMode = 0o644
	dirMode    fs.FileMode = 0o750
)

// A ClientCert is a TLS client certificate and its key.
type ClientCert struct {
	TLS tls.Certificate
	// PEM is the content of the certificate's file.
	PEM []byte
	// Roots are the CAs for verifying servers, or nil if the user has configured none.
	Roots *x509.CertPool
}

// perRemote returns the path of a remote's file in subdir, or "" if no such file can exist.
func perRemote(base, subdir, name, extension string) string {
	if base == "" || name == "" || strings.ContainsRune(name, '/') {
		return ""
	}
	return filepath.Join(base, subdir, name+extension)
}

// serverCertPath returns the path of a remote's pinned server certificate.
func (c *Config) serverCertPath(name string) string {
	base := c.dirs.User
	if c.remotes[name].Global {
		base = c.dirs.Global
	}
	return perRemote(base, "servercerts", name, ".crt")
}

// readOptional reads a file. It returns nil if the file does not exist.
func readOptional(path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

// ServerCert returns the pinned server certificate of a remote, or nil.
func (c *Config) ServerCert(name string) (*x509.Certificate, error) {
	path := c.serverCertPath(name)
	data, err := readOptional(path)
	if data == nil || err != nil {
		return nil, err
	}
	block, _ := pem.Decode(data)
	if block == nil {
		return nil, api.Errorf(api.CertInvalid, "%s is not a PEM certificate", path).WithHint("add the remote again after: incus remote remove %s", name)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, api.Errorf(api.CertInvalid, "%s: %v", path, err).WithHint("add the remote again after: incus remote remove %s", name)
	}
	return cert, nil
}

// SaveServerCert pins the server certificate of a remote; nil deletes it. Call it only within Update.
func (c *Config) SaveServerCert(name string, cert *x509.Certificate) error {
	path := perRemote(c.dirs.User, "servercerts", name, ".crt")
	if cert == nil {
		return removeFile(path)
	}
	return writeFileAll(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}), certMode)
}

// ClientCert returns the key pair for a remote: its specific pair if there is one, else the shared pair, else nil.
func (c *Config) ClientCert(name string) (*ClientCert, error) {
	base := filepath.Join(c.dirs.User, "client")
	own := perRemote(c.dirs.User, "clientcerts", name, "")
	if exists(own+".crt") && exists(own+".key") {
		base = own
	}
	if c.dirs.User == "" || !exists(base+".crt") || !exists(base+".key") {
		return nil, nil
	}
	certPEM, err := os.ReadFile(base + ".crt")
	if err != nil {
		return nil, err
	}
	keyPEM, err := os.ReadFile(base + ".key")
	if err != nil {
		return nil, err
	}
	cert, err := ParseClientCert(certPEM, keyPEM, base+".crt", base+".key")
	if err != nil {
		return nil, err
	}
	ca, err := readOptional(base + ".ca")
	if ca != nil {
		cert.Roots = x509.NewCertPool()
		if !cert.Roots.AppendCertsFromPEM(ca) {
			err = api.Errorf(api.CertInvalid, "%s.ca has no PEM certificate", base)
		}
	}
	return cert, err
}

// ParseClientCert parses a PEM key pair. The file names are used in errors.
func ParseClientCert(certPEM, keyPEM []byte, certFile, keyFile string) (*ClientCert, error) {
	if isEncrypted(keyPEM) {
		return nil, api.Errorf(api.CertInvalid, "%s is encrypted, which this client does not support", keyFile).
			WithHint("decrypt it: openssl pkey -in %s -out %s.new && mv %s.new %s", keyFile, keyFile, keyFile, keyFile)
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, api.Errorf(api.CertInvalid, "%s and %s: %v", certFile, keyFile, err).
			WithHint("servers identify this client by this key pair; if it is lost, move both files away and run: incus remote generate-certificate")
	}
	return &ClientCert{TLS: pair, PEM: certPEM}, nil
}

// SaveClientCert saves a key pair specific to one remote. Call it only within Update.
func (c *Config) SaveClientCert(name string, certPEM, keyPEM []byte) error {
	base := perRemote(c.dirs.User, "clientcerts", name, "")
	if err := writeFileAll(base+".key", keyPEM, keyMode); err != nil {
		return err
	}
	return writeFileAll(base+".crt", certPEM, certMode)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func isEncrypted(keyPEM []byte) bool {
	block, _ := pem.Decode(keyPEM)
	return block != nil && (block.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED"))
}

// CreateClientCert creates the shared key pair unless it exists, and reports whether it did.
func CreateClientCert(d Dirs, now time.Time) (created bool, err error) {
	err = withLock(d, func() error {
		base := filepath.Join(d.User, "client")
		if exists(base+".crt") && exists(base+".key") {
			return nil
		}
		certPEM, keyPEM, err := generate(now)
		if err != nil {
			return fmt.Errorf("generate a client certificate: %w", err)
		}
		// The certificate is written last, because a key without a certificate is ignored.
		if err := replaceFile(base+".key", keyPEM, keyMode); err != nil {
			return err
		}
		created = true
		return replaceFile(base+".crt", certPEM, certMode)
	})
	return created, err
}

// A remoteFile is a kind of file that exists for each remote.
type remoteFile struct {
	dir, extension string
	mode           fs.FileMode
}

// serverFiles lists the files that describe a remote's server; clientFiles lists its client credentials.
func serverFiles() []remoteFile {
	return []remoteFile{
		{"servercerts", ".crt", certMode}, {"members", ".json", configMode}, {"oidctokens", ".json", keyMode}, {"jars", "", keyMode},
	}
}

func clientFiles() []remoteFile {
	return []remoteFile{{"clientcerts", ".crt", certMode}, {"clientcerts", ".key", keyMode}, {"clientcerts", ".ca", certMode}}
}

// RemoveServerFiles deletes the server files of a remote and keeps its client credentials.
func (c *Config) RemoveServerFiles(name string) error { return c.removeAll(name, serverFiles()) }

// RemoveFiles deletes all files of a remote.
func (c *Config) RemoveFiles(name string) error {
	return c.removeAll(name, append(serverFiles(), clientFiles()...))
}

func (c *Config) removeAll(name string, files []remoteFile) error {
	var errs []error
	for _, f := range files {
		errs = append(errs, removeFile(perRemote(c.dirs.User, f.dir, name, f.extension)))
	}
	return errors.Join(errs...)
}

// CopyFiles copies the files of the remote name into the user's directory, for the remote to.
func (c *Config) CopyFiles(name, to string) error {
	base := c.dirs.User
	if c.remotes[name].Global {
		base = c.dirs.Global
	}
	for _, f := range append(serverFiles(), clientFiles()...) {
		path := perRemote(c.dirs.User, f.dir, to, f.extension)
		data, err := readOptional(perRemote(base, f.dir, name, f.extension))
		if err == nil && data != nil {
			err = writeFileAll(path, data, f.mode)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeFileAll is replaceFile, but creates the parent directory if necessary.
func writeFileAll(path string, data []byte, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), dirMode); err != nil {
		return err
	}
	return replaceFile(path, data, mode)
}

func removeFile(path string) error {
	if path == "" {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
