package client

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/shared/endorsement"
	"incusd/internal/shared/pathmtu"
)

// probeLimit limits the search for a cluster member at all its addresses.
const probeLimit = 10 * time.Second

// RemoteCertificate returns the certificate that the server at address (port 8443 if it has none) shows. It does not
// verify the certificate: the caller must compare its fingerprint. dial may be nil. No proxy is used.
func RemoteCertificate(ctx context.Context, dial DialFunc, address string) (*x509.Certificate, error) {
	chain, err := remoteChain(ctx, dial, address)
	if err != nil {
		return nil, err
	}
	return chain[0], nil
}

// remoteChain is like RemoteCertificate, but also returns the certificates that the server sends with its own.
func remoteChain(ctx context.Context, dial DialFunc, address string) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	conn, err := Options{Dial: dial}.dialer()(ctx, "tcp", CanonicalAddress(address))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return pathmtu.Chain(ctx, conn, "")
}

// Fingerprint returns the lower-case hex SHA-256 of the certificate's DER.
func Fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:])
}

// FindMember connects to all addresses in a join token at the same time. It returns the first address whose server
// shows the certificate that the token names, or one that this certificate has endorsed as its successor. It also
// returns the certificate that is shown. It sends no request to any of the servers.
//
// It fails with api.NoMemberReachable, or with api.FingerprintMatch if servers answer, but none with the right
// certificate. The error names each address and what was wrong there. dial may be nil.
func FindMember(ctx context.Context, dial DialFunc, token *api.ClusterMemberJoinToken) (string, *x509.Certificate, error) {
	type result struct {
		address string
		chain   []*x509.Certificate
		err     error
	}
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel() // ends the other attempts
	results := make(chan result, len(token.Addresses))
	for _, address := range token.Addresses {
		probes.Go(func() {
			chain, err := remoteChain(ctx, dial, address)
			results <- result{CanonicalAddress(address), chain, err}
		})
	}
	mismatch := false
	var problems []string
	var hint string
	for range token.Addresses {
		r := <-results
		if r.err == nil && endorsement.Follow(r.chain, token.Fingerprint, time.Now()) == nil {
			return r.address, r.chain[0], nil
		}
		stall, stalled := errors.AsType[*pathmtu.StallError](r.err)
		switch cause := nameProblem(ctx, dial, r.address, r.err); {
		case stalled:
			problems = append(problems, fmt.Sprintf("%s: %v", r.address, stall))
			if hint == "" || stall.DropsLarge {
				hint = stall.Hint()
			}
		case cause != "":
			problems = append(problems, fmt.Sprintf("%s: name resolution failed: %s", r.address, cause))
			hint = "make the members' names resolve to their addresses on this host (DNS or /etc/hosts)"
		case r.err != nil:
			problems = append(problems, fmt.Sprintf("%s: %v", r.address, plain(r.err)))
		default:
			mismatch = true
			problems = append(problems, fmt.Sprintf("%s: presented certificate %s, expected %s", r.address, Fingerprint(r.chain[0]), token.Fingerprint))
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return "", nil, ended(ctx)
	}
	reason := api.NoMemberReachable
	if mismatch {
		reason = api.FingerprintMatch
	}
	return "", nil, withNextStep(api.Errorf(reason, "%s (%s)", reason.Error(), strings.Join(problems, "; ")).WithHint("%s", hint))
}

// nameProblem says why name resolution has kept the member at address from being found; "" if it has not. err is nil if
// another server has answered.
func nameProblem(ctx context.Context, dial DialFunc, address string, err error) string {
	if unknown, ok := errors.AsType[*net.DNSError](err); ok {
		if unknown.IsTimeout {
			return fmt.Sprintf("%q cannot be resolved in time: no name server has answered", unknown.Name)
		}
		return fmt.Sprintf("%q cannot be resolved", unknown.Name)
	}
	host, _, _ := net.SplitHostPort(address)
	if dial != nil || host == "localhost" || net.ParseIP(host) != nil { // another dialer may have another resolver
		return ""
	}
	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if len(found) == 0 || slices.ContainsFunc(found, func(ip netip.Addr) bool { return !ip.IsLoopback() }) {
		return ""
	}
	return fmt.Sprintf("%q resolves to the loopback address %s", host, found[0].Unmap())
}
