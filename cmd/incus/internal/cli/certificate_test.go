package cli_test

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
)

// A private key may come from another program, so it can be read from a pipe.
func TestKeyPairMayComeFromStdin(t *testing.T) {
	pair := clienttest.Pair(t, nil)
	der, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	wantCertificate, wantKey := cli.EncodeCertificate(pair.Leaf), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	path := filepath.Join(t.TempDir(), "c.crt")
	if err := os.WriteFile(path, []byte(wantCertificate), 0o600); err != nil {
		t.Fatal(err)
	}
	a := &cli.App{System: &cli.System{Stdin: bytes.NewBufferString(wantKey)}}
	certificate, key, err := a.ReadKeyPair(path, "-")
	if err != nil || certificate != wantCertificate || key != wantKey {
		t.Errorf("read %q and %q, %v", certificate, key, err)
	}
	clitest.NewShell(t).MustFail(t, "Error: Stdin cannot be both the certificate and its key\nHint: pass one of them as a file\n",
		"both", "admin", "update-certificate", "-", "-")
}
