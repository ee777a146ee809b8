package automation

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net/http"
	"testing"
	"time"

	"incusd/client"
)

// certificate makes the key pair of a new client.
func certificate(t *testing.T) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// TestATokenOpensARemote: the provider looks whether a server trusts it, shows its token if not, and looks again. It takes
// a version that it is not told for one that it knows.
func TestATokenOpensARemote(t *testing.T) {
	t.Parallel()
	s := startServers(t, "one")[0]
	s.must(http.MethodPatch, "/1.0", object{"config": object{"core.https_address": s.address}}, "")
	environment := metadata(t, s.must(http.MethodGet, "/1.0", nil, ""))["environment"].(map[string]any)
	block, _ := pem.Decode([]byte(environment["certificate"].(string)))
	own, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	pair := certificate(t)
	remote := &server{Client: client.HTTPS(s.address, client.Pin(own, &pair), client.Options{}), t: t, name: "remote"}
	defer remote.Close()
	if auth := metadata(t, remote.must(http.MethodGet, "/1.0", nil, ""))["auth"]; auth != "untrusted" {
		t.Errorf("a stranger is %v", auth)
	}
	remote.must(http.MethodPost, "/1.0/certificates", object{"type": "client", "trust_token": s.incus("config", "trust", "add", "ci", "--quiet")}, "")
	shown := metadata(t, remote.must(http.MethodGet, "/1.0", nil, ""))
	if shown["auth"] != "trusted" || shown["environment"].(map[string]any)["server_version"] != environment["server_version"] {
		t.Errorf("the client sees %v", shown)
	}
	remote.carryOut([]resource{{in: "/1.0/profiles", want: `{"name": "far", "description": "", "config": {"user.a": "1"}}`}})
}

// TestAProjectIsDestroyedWithAllThatIsInIt: with force_destroy nothing has to be removed before.
func TestAProjectIsDestroyedWithAllThatIsInIt(t *testing.T) {
	t.Parallel()
	s := startServers(t, "one")[0]
	s.must(http.MethodPost, "/1.0/projects", object{"name": "full", "config": object{}}, "")
	s.must(http.MethodPost, "/1.0/storage-pools", object{"name": "pool", "driver": "dir"}, "")
	root := object{"root": object{"type": "disk", "path": "/", "pool": "pool"}}
	s.must(http.MethodPut, "/1.0/profiles/default?project=full", object{"devices": root}, "")
	s.must(http.MethodPost, "/1.0/profiles?project=full", object{"name": "web"}, "")
	s.must(http.MethodPost, "/1.0/storage-pools/pool/volumes/custom?project=full", object{"name": "data"}, "")
	if _, err := s.ask(http.MethodDelete, "/1.0/projects/full", nil, ""); err == nil {
		t.Error("a project with a volume was deleted without force")
	}
	s.must(http.MethodDelete, "/1.0/projects/full?force=1", nil, "")
	s.must(http.MethodDelete, "/1.0/storage-pools/pool", nil, "")
}
