package tokens

import (
	"context"
	"crypto/x509"
	"net/netip"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// passwordKey is the configuration key with the hash of the cluster's trust password.
const passwordKey = "core.trust_password"

// Verify returns nil if password is the cluster's trust password. source is the IP address of the caller.
//
// The replicated store counts each attempt before the password is checked. So the limit holds for the whole cluster,
// however many members are asked at the same time. A correct attempt does not count. Verify fails with PasswordUnset,
// TooMany and PasswordWrong.
func (s *Service) Verify(ctx context.Context, source, password string) error {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return err
	}
	source = network(source)
	hash := view.Config()[passwordKey]
	switch {
	case hash == "":
		return api.PasswordUnset
	case !view.AttemptsLeft(source, s.env.Now()):
		return api.Errorf(api.TooMany, "Too many cluster password attempts").WithHint("wait a few minutes, or join with a token: incus cluster add NAME")
	}
	if _, err := s.propose(ctx, state.KindPasswordAttempt, nil, state.PasswordAttempt{Source: source}); err != nil {
		return err
	}
	if err := s.compare(ctx, hash, password); err != nil {
		s.env.Log.Warn("Cluster trust password refused", "address", source)
		return err
	}
	if _, err := s.propose(ctx, state.KindPasswordAttempt, nil, state.PasswordAttempt{Source: source, Refund: true}); err != nil {
		s.env.Log.Debug("A password attempt was not refunded", "err", err)
	}
	return nil
}

// network returns the key under which the attempts from an address are counted: the address itself, or for IPv6 its
// /64 network, because one host may have all addresses of such a network.
func network(source string) string {
	address, err := netip.ParseAddr(source)
	if err != nil || address.Unmap().Is4() {
		return source
	}
	prefix, err := address.WithZone("").Prefix(64)
	if err != nil {
		return source
	}
	return prefix.String()
}

// compare computes only one hash at a time, because each takes much memory, and untrusted clients can cause it.
func (s *Service) compare(ctx context.Context, hash, password string) error {
	release, err := s.hashing.Wait(ctx, "")
	if err != nil {
		return api.Errorf(api.TooMany, "Too many concurrent cluster password attempts")
	}
	defer release()
	right, err := trust.CheckPassword(hash, password)
	switch {
	case err != nil:
		return err
	case !right:
		return api.PasswordWrong
	}
	return nil
}

// Grant gives a server that has shown the cluster's password a token for the member called name, which its
// certificate has claimed already. It fails as Issue and Claim do.
func (s *Service) Grant(ctx context.Context, name string, cert *x509.Certificate, proved bool, requestor *api.EventRequestor) (*state.Token, error) {
	if err := api.ValidateMemberName(name); err != nil {
		return nil, err
	}
	if err := trust.CheckValid(cert, s.env.Now()); err != nil {
		return nil, err
	}
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	token, err := s.draft(view, name, newMember)
	if err != nil {
		return nil, err
	}
	result, err := s.propose(ctx, state.KindTokenGrant, requestor, state.TokenGrant{
		Token: *token, Fingerprint: trust.Fingerprint(cert), Certificate: trust.EncodePEM(cert), Proved: proved,
	})
	if err != nil {
		return nil, err
	}
	s.env.Log.Info("Join granted by password", "name", name, "fingerprint", trust.Fingerprint(cert))
	return decode(result, nil)
}
