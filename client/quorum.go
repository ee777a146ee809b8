package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

// quorumSearchLimit limits the search for a member with a quorum. All addresses are asked at the same time.
const quorumSearchLimit = 3 * time.Second

// retryWithQuorum sends req to a member that has a quorum, if the member at address has refused it with api.NoQuorum.
// Later connections then go to that member first. In all other cases it returns resp, and the client stays with the
// member at address, which can still manage its own instances.
func (t *remoteTransport) retryWithQuorum(req *http.Request, resp *http.Response, address string) (*http.Response, error) {
	if len(t.dialer.Addresses) == 1 || resp.StatusCode != http.StatusServiceUnavailable || !suitsAnyMember(req) {
		return resp, nil
	}
	why := peekRefusal(resp)
	if !errors.Is(why, api.NoQuorum) {
		return resp, nil
	}
	body, err := again(req)
	if err != nil {
		return resp, nil
	}
	next := t.dialer.findQuorum(req.Context(), address)
	if next == "" {
		return resp, nil
	}
	t.bypassed.CompareAndSwap(nil, &address)
	second, _, err := t.send(t.dialer.only(next).unpooled(), req, body)
	if _, unsent := errors.AsType[*unreachedError](err); unsent {
		return resp, nil
	}
	t.dialer.good.Store(int64(slices.Index(t.dialer.Addresses, next)))
	t.CloseIdleConnections()
	t.dialer.tell([]apartServer{{address, why}})
	return second, err
}

// suitsAnyMember reports whether another member may carry out req. That excludes requests about the server that
// receives them, such as those to leave the cluster or to change its address.
func suitsAnyMember(req *http.Request) bool {
	switch path := req.URL.Path; path {
	case "/1.0/cluster":
		return false
	case "/1.0", "/internal/cluster/transfer-leader", "/internal/cluster/rotate-key":
		return true
	default:
		return strings.HasPrefix(path, "/1.0/") || strings.HasPrefix(path, "/internal/cluster/members/")
	}
}

// findQuorum returns the address of the first member, except the one at skip, that confirms a quorum; "" if none does.
// It asks with a read, which it can abandon at the time limit. An abandoned change would have an unknown outcome.
func (d *remoteDialer) findQuorum(ctx context.Context, skip string) string {
	ctx, cancel := context.WithTimeout(ctx, quorumSearchLimit)
	defer cancel()
	found := make(chan string, len(d.Addresses))
	for _, address := range d.Addresses {
		go func() {
			if address != skip && d.hasQuorum(ctx, address) {
				found <- address
			} else {
				found <- ""
			}
		}()
	}
	for range d.Addresses {
		if address := <-found; address != "" {
			return address
		}
	}
	return ""
}

// hasQuorum reports whether the server at address is a member of a cluster, and answers with current data. A server
// that does not list the members, such as Incus, would ignore api.StandInHeader too, so it does not count.
func (d *remoteDialer) hasQuorum(ctx context.Context, address string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+d.Addresses[0]+"/1.0/cluster", nil)
	if err != nil {
		return false
	}
	req.Header.Set(api.MembersHeader, "1")
	probe := d.only(address)
	probe.Connected, probe.Moved = nil, nil // the server is not in use yet
	resp, err := probe.unpooled().RoundTrip(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK && resp.Header.Get(staleHeader) == "" && resp.Header.Get(api.MembersHeader) != ""
}

// only returns a dialer for one of the remote's addresses.
func (d *remoteDialer) only(address string) *remoteDialer {
	r := d.Remote
	r.Addresses = []string{address}
	return &remoteDialer{Remote: r, dial: d.dial}
}

// unpooled returns a transport that opens a connection for each request.
func (d *remoteDialer) unpooled() *http.Transport {
	return &http.Transport{DialTLSContext: d.connect, DisableKeepAlives: true}
}

// peekRefusal returns the error in an answer; nil if its body is not that of the API. It replaces the body, so that
// the body can be read again.
func peekRefusal(resp *http.Response) error {
	data, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(data))
	var body api.Response
	if err != nil || json.Unmarshal(data, &body) != nil {
		return nil
	}
	return refusal(&body, resp.StatusCode)
}
