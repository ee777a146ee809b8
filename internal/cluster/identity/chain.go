package identity

import (
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/internal/state"
	"incusd/internal/trust"
)

// chainOf returns the certificates that are sent after the current one, newest first. They prove to a client that
// trusts an earlier certificate that the current one has replaced it.
func chainOf(endorsements []state.Endorsement, now time.Time) []string {
	var links []string
	for _, e := range slices.Backward(endorsements) {
		if now.After(e.Until) {
			break // older certificates cannot lead to the current one without this link
		}
		links = append(links, e.Endorsement, e.Certificate)
	}
	return links
}

// A chainCache holds the most recently parsed key pair. Every TLS handshake needs the pair, and it seldom changes.
type chainCache struct {
	mu    sync.Mutex
	chain string // the certificates of pair
	pair  *trust.KeyPair
}

// get returns the key pair of certificate, with links as its chain. It calls parse on a cache miss.
func (c *chainCache) get(certificate string, links []string, parse func() (*trust.KeyPair, error)) (*trust.KeyPair, error) {
	chain := strings.Join(append([]string{certificate}, links...), "\n")
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.chain == chain {
		return c.pair, nil
	}
	pair, err := parse()
	if err == nil {
		pair, err = pair.Chained(links...)
	}
	if err != nil {
		return nil, err
	}
	c.chain, c.pair = chain, pair
	return pair, nil
}
