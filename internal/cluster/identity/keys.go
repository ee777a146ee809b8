package identity

import (
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"sync"
	"sync/atomic"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/trust"
)

// Config configures Keys.
type Config struct {
	controller.Env
	// Dir is the state directory.
	Dir string
	// Curve is the curve of generated keys; see trust.GenerateOn.
	Curve elliptic.Curve
}

// Keys provides the key pairs of this server and its cluster. It reads the local view on every call, so listeners
// present a new certificate as soon as its log entry is applied.
type Keys struct {
	cfg    Config
	server atomic.Pointer[trust.KeyPair]

	serverChain, clusterChain chainCache
	exporting                 sync.Mutex // serializes writes of the cluster's files
}

// Load loads the server's key pair. It generates a missing pair unless the server has peers, which know it only by its
// existing key; then it fails with api.CertInvalid.
func Load(cfg Config, hasPeers bool) (*Keys, error) {
	k := &Keys{cfg: cfg}
	pair, err := k.load(hasPeers)
	if err != nil {
		return nil, err
	}
	k.server.Store(pair)
	return k, nil
}

func (k *Keys) load(hasPeers bool) (*trust.KeyPair, error) {
	if !hasPeers {
		return trust.LoadOrGenerate(k.cfg.Dir, serverPair, k.Generate)
	}
	pair, err := trust.Load(k.files(serverPair))
	if err != nil {
		return nil, api.Errorf(api.CertInvalid, "This server is a cluster member, but cannot load its key pair: %v", err).
			WithHint("restore both files, for example from a backup. If they are lost, move INCUS_DIR aside (keep it: it may contain volumes), start incusd, and rejoin with a token from: incus cluster replace NAME")
	}
	return pair, nil
}

// Generate returns a new key pair for this server, or for a cluster that it forms.
func (k *Keys) Generate() (*trust.KeyPair, error) {
	return trust.GenerateOn(k.cfg.Curve, k.cfg.Now(), trust.Server, trust.LocalHosts()...)
}

// Server returns the key pair in server.crt and server.key.
func (k *Keys) Server() *trust.KeyPair { return k.server.Load() }

// ServerTLS returns the certificate that this server presents to other members.
func (k *Keys) ServerTLS() *tls.Certificate { return &k.endorsed().TLS }

// PublicTLS returns the certificate that this server presents to clients: the cluster's, or its own if it is standalone.
func (k *Keys) PublicTLS() *tls.Certificate { return &k.public().TLS }

// PublicCertificate returns the certificate of PublicTLS in PEM, and its fingerprint.
func (k *Keys) PublicCertificate() (pem, fingerprint string) {
	pair := k.public()
	return string(pair.CertPEM), pair.Fingerprint()
}

// Certificates describes the server's certificate and, in a cluster, the cluster's.
func (k *Keys) Certificates() []api.MemberCertificate {
	out := []api.MemberCertificate{describe(api.ServerCertificate, k.Server().Cert)}
	if pair := k.cluster(); pair != nil {
		out = append(out, describe(api.ClusterCertificate, pair.Cert))
	}
	return out
}

func describe(kind string, cert *x509.Certificate) api.MemberCertificate {
	return api.MemberCertificate{Kind: kind, Fingerprint: trust.Fingerprint(cert), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter}
}

func (k *Keys) public() *trust.KeyPair {
	if pair := k.cluster(); pair != nil {
		return pair
	}
	return k.endorsed()
}

// endorsed returns the server's key pair, with the endorsements from its member row as the chain.
func (k *Keys) endorsed() *trust.KeyPair {
	own := k.Server()
	view := k.cfg.Store.Local()
	if !view.Loaded() {
		return own
	}
	m, ok := view.Member(k.cfg.Store.ID())
	if !ok || m.Fingerprint != own.Fingerprint() || len(m.Endorsements) == 0 {
		return own
	}
	pair, err := k.serverChain.get(string(own.CertPEM), chainOf(m.Endorsements, k.cfg.Now()), func() (*trust.KeyPair, error) { return own, nil })
	if err != nil {
		k.cfg.Log.Error("cannot parse the endorsements of the server certificate", "err", err)
		return own
	}
	return pair
}

// cluster returns the cluster's key pair; nil on a standalone server.
func (k *Keys) cluster() *trust.KeyPair {
	view := k.cfg.Store.Local()
	if !view.Loaded() {
		return nil
	}
	c := view.Cluster()
	if !c.Enabled || c.Certificate == "" {
		return nil
	}
	pair, err := k.clusterChain.get(c.Certificate, chainOf(c.Endorsements, k.cfg.Now()), func() (*trust.KeyPair, error) {
		return trust.NewKeyPair([]byte(c.Certificate), []byte(c.Key))
	})
	if err != nil {
		k.cfg.Log.Error("cannot parse the cluster key pair; using the server certificate", "err", err)
		return nil
	}
	return pair
}
