package daemon

import (
	"crypto/tls"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// networkCertificate is the certificate that clients see: the cluster's one from the replicated state, or the
// server's own while the server is standalone. It reads the state at each handshake, so all listeners switch as soon
// as the entry with a new certificate is applied.
type networkCertificate struct {
	own   *identity
	local func() *raftstore.View
	log   *slog.Logger

	files sync.Mutex // one writer of the files at a time
	now   func() time.Time

	cache chainCache
}

// A chainCache keeps the last key pair that was parsed from the state's texts. Each handshake needs the pair, and it
// seldom changes.
type chainCache struct {
	mu     sync.Mutex
	shown  string // the certificates of pair
	cached *trust.KeyPair
}

// get returns the pair that shows certificate and links. If it is not the last one, make creates it.
func (c *chainCache) get(certificate string, links []string, make func() (*trust.KeyPair, error)) (*trust.KeyPair, error) {
	shown := strings.Join(append([]string{certificate}, links...), "\n")
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shown == shown {
		return c.cached, nil
	}
	pair, err := make()
	if err == nil {
		pair, err = pair.Chained(links...)
	}
	if err != nil {
		return nil, err
	}
	c.shown, c.cached = shown, pair
	return pair, nil
}

// pair returns the pair that is shown to clients.
func (n *networkCertificate) pair() *trust.KeyPair {
	if pair := n.cluster(); pair != nil {
		return pair
	}
	return n.own.chained()
}

// cluster returns the cluster's pair; nil while the server is standalone.
func (n *networkCertificate) cluster() *trust.KeyPair {
	v := n.local()
	if v == nil {
		return nil
	}
	c := v.Cluster()
	if !c.Enabled || c.Certificate == "" {
		return nil
	}
	pair, err := n.cache.get(c.Certificate, chainOf(c.Endorsements, n.now()), func() (*trust.KeyPair, error) {
		return trust.NewKeyPair([]byte(c.Certificate), []byte(c.Key))
	})
	if err != nil {
		n.log.Error("the cluster's key pair cannot be used, showing the server's own", "err", err)
		return nil
	}
	return pair
}

// chainOf returns the certificates that are sent along with the present one, newest first. They prove to a client
// that knows an earlier certificate that the present one has replaced it.
func chainOf(endorsements []state.Endorsement, now time.Time) []string {
	var links []string
	for _, e := range slices.Backward(endorsements) {
		if now.After(e.Until) {
			break // still older certificates cannot lead to the present one without this link
		}
		links = append(links, e.Endorsement, e.Certificate)
	}
	return links
}

func (n *networkCertificate) tls() *tls.Certificate { return &n.pair().TLS }

// describe returns the certificate's PEM and fingerprint.
func (n *networkCertificate) describe() (pem, fingerprint string) {
	p := n.pair()
	return string(p.CertPEM), p.Fingerprint()
}

// saveClusterFiles writes the cluster's key pair from the replicated state to cluster.crt and cluster.key, where
// other programs look for it. The files exist only while the server is clustered. The daemon never reads the key pair
// back from them.
func saveClusterFiles(p Paths, n *networkCertificate) error {
	n.files.Lock()
	defer n.files.Unlock()
	pair := n.cluster()
	if pair == nil {
		for _, f := range []string{p.clusterCert(), p.clusterKey()} {
			if err := os.Remove(f); err != nil && !os.IsNotExist(err) {
				return err
			}
		}
		return nil
	}
	if there, err := os.ReadFile(p.clusterCert()); err == nil && string(there) == string(pair.CertPEM) {
		if _, err := os.Stat(p.clusterKey()); err == nil {
			return nil
		}
	}
	return pair.Save(p.clusterCert(), p.clusterKey())
}
