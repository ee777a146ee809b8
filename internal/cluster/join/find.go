package join

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/peer"
	"incusd/internal/resolve"
	"incusd/internal/shared/endorsement"
	"incusd/internal/shared/pathmtu"
	"incusd/internal/trust"
)

// findMember tries firstAddresses at once, and the others after othersDelay. In a large cluster that saves a TLS handshake with
// nearly every member.
const (
	firstAddresses = 8
	othersDelay    = 500 * time.Millisecond
)

// find tries the known addresses concurrently, and takes the first server that shows the expected certificate, or
// a later one that the expected one has endorsed. If it finds none, the join stays with the member that it found
// before.
func (a *attempt) find(ctx context.Context) error {
	addresses, known, err := a.target()
	if err != nil {
		return err
	}
	address, cert, err := findMember(ctx, a.cfg.Dial, a.cfg.Lookup, a.withoutExcluded(addresses), known, a.cfg.Now())
	if err != nil {
		return err
	}
	a.found.Store(&foundMember{Cluster: a.cfg.Connect(address, cert), address: address, cert: cert})
	return nil
}

// isExcluded reports whether err is the refusal of a server that is excluded from the cluster: it was removed, or
// fenced by a recovery. Such a server still shows the cluster's certificate, and a token may name its address.
func isExcluded(err error) bool {
	var refusal *peer.Refusal
	return errors.As(err, &refusal) && refusal.Excluded
}

// withoutExcluded returns the addresses without those of excluded servers. If no address is left, it returns all of
// them.
func (a *attempt) withoutExcluded(addresses []string) []string {
	others := slices.DeleteFunc(slices.Clone(addresses), func(address string) bool {
		_, out := a.excluded.Load(address)
		return out
	})
	if len(others) == 0 {
		return addresses
	}
	return others
}

// target returns the addresses to try, and the known fingerprints. Each fingerprint must lead to the certificate that
// the member shows. The token's fingerprint may be older than that of the certificate in the request.
func (a *attempt) target() (addresses, known []string, err error) {
	if a.meshKey != "" {
		_, addresses = a.cfg.Mesh.Invited()
	}
	if a.req.ClusterAddress != "" {
		addresses = append(addresses, a.req.ClusterAddress)
	}
	if a.token != nil {
		addresses = append(addresses, a.token.Addresses...)
		known = append(known, strings.ToLower(a.token.Fingerprint))
	}
	if a.req.ClusterCertificate != "" {
		cert, err := trust.ParseCertificate(a.req.ClusterCertificate)
		if err != nil {
			return nil, nil, err
		}
		known = append(known, trust.Fingerprint(cert))
	}
	slices.Sort(addresses)
	return slices.Compact(addresses), slices.Compact(known), nil
}

// findMember tries addresses concurrently, and returns the first server whose certificate can be reached from
// every known fingerprint. It fails with api.FingerprintMatch if only other servers answered, and with
// api.NoMemberReachable if none did.
func findMember(
	ctx context.Context, dial func(context.Context, string, string) (net.Conn, error), lookup resolve.Func,
	addresses, known []string, now time.Time,
) (string, *x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	type answer struct {
		address string
		chain   []*x509.Certificate
		err     error
	}
	answers := make(chan answer, len(addresses))
	for i, addr := range addresses {
		go func() {
			if i >= firstAddresses && !wait.Sleep(ctx, othersDelay) {
				answers <- answer{address: addr, err: ctx.Err()}
				return
			}
			chain, err := trust.RemoteChain(ctx, dial, addr)
			answers <- answer{addr, chain, err}
		}()
	}
	var failed []string
	var hint string
	var mismatch *api.Error
	for range addresses {
		r := <-answers
		unknown := ""
		if r.err == nil {
			unknown = unendorsedFingerprint(r.chain, known, now)
			if unknown == "" {
				return r.address, r.chain[0], nil
			}
		}
		stall, stalled := errors.AsType[*pathmtu.StallError](r.err)
		switch cause := lookup.Explain(ctx, r.address, r.err); {
		case stalled:
			failed = append(failed, fmt.Sprintf("%s: %v", r.address, stall))
			if hint == "" || stall.DropsLarge {
				hint = stall.Hint()
			}
		case cause != nil:
			failed = append(failed, fmt.Sprintf("%s: %s", r.address, cause))
			hint = cause.Hint
		case r.err != nil:
			failed = append(failed, fmt.Sprintf("%s: %v", r.address, r.err))
		default:
			mismatch = errWrongMember(r.address, unknown, trust.Fingerprint(r.chain[0]))
		}
	}
	if mismatch != nil {
		return "", nil, mismatch
	}
	slices.Sort(failed)
	return "", nil, api.Errorf(api.NoMemberReachable, "Unable to connect to any of the cluster members specified in join token: %s", strings.Join(failed, "; ")).
		WithHint("%s", hint)
}

// unendorsedFingerprint returns a known fingerprint from which no endorsement leads to the presented
// certificate; "" if there is none.
func unendorsedFingerprint(chain []*x509.Certificate, known []string, now time.Time) string {
	for _, fingerprint := range known {
		if endorsement.Follow(chain, fingerprint, now) != nil {
			return fingerprint
		}
	}
	return ""
}

func errWrongMember(address, expected, shown string) *api.Error {
	return api.Errorf(api.FingerprintMatch, "Certificate fingerprint mismatch between join token and cluster member %q: expected %.12s…, got %.12s…",
		address, expected, shown).
		WithHint("if the cluster key was rotated after the token was issued, incus info on a member shows %.12s… as certificate_fingerprint: "+
			"get the updated token with incus cluster list-tokens; otherwise the connection is being intercepted", shown)
}

// call sends one request to the cluster. If the member is offline or has no leader, it retries on another member. Every
// request is idempotent.
func (a *attempt) call(ctx context.Context, timeout time.Duration, request func(ctx context.Context, cluster Cluster) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		attemptCtx, stop := context.WithTimeout(ctx, callTimeout)
		member := a.found.Load()
		err := request(attemptCtx, member)
		stop()
		if isExcluded(err) {
			a.excluded.Store(member.address, true)
		}
		if err == nil || !isTransient(err) {
			return err
		}
		if !wait.Sleep(ctx, retryInterval) {
			return err
		}
		if err := a.find(ctx); err != nil {
			a.cfg.Log.Debug("no other cluster member was found", "err", err)
		}
	}
}

// isTransient reports whether err may not recur on another member, or on the same one a moment later.
func isTransient(err error) bool {
	return isExcluded(err) || slices.ContainsFunc([]api.Reason{api.Unavailable, api.NoQuorum, api.MemberBehind, api.OutcomeUnknown, api.Timeout, api.ShuttingDown, api.TooMany},
		func(r api.Reason) bool { return errors.Is(err, r) })
}
