package membership

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/resolve"
	"incusd/internal/shared/buildinfo"
	"incusd/internal/shared/pathmtu"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

// Preflight reports everything that would keep a server from joining, and changes nothing. caller is the fingerprint
// of the certificate that the caller showed, "" if it showed none. source is the caller's IP address.
//
// The caller must have a token's secret, the trust password, or a certificate that has claimed a token. Any other
// caller learns only the error: TokenUnknown, TokenUsed, TokenRevoked, TokenExpired, TokenMalformed or
// TokenNotClaimed.
//
// After a linearizable read Preflight dials the server's address, for up to dialBackTimeout. Probing a member with the
// same key and explaining a failed lookup have their own timeouts, which add to that.
func (s *Admissions) Preflight(ctx context.Context, caller, source string, req JoinRequest) (*JoinReport, error) {
	view, err := s.readClustered(ctx)
	if err != nil {
		return nil, err
	}
	a, err := s.applicant(ctx, view, caller, source, req)
	if err != nil {
		return nil, err
	}
	a.checkName(view)
	if req.Address != "" {
		a.checkAddress(view)
	}
	a.checkClock(s.env.Now(), s.set.MaxClockSkew)
	a.checkVersion(view)
	s.checkKey(ctx, view, a)
	a.checkMesh(view)
	if a.dialBack {
		s.dialBack(ctx, view, a, source)
	}
	offline := ""
	if m, ok := view.Member(a.replaces()); ok && m.Fenced == 0 {
		offline = m.ID
	}
	report := &JoinReport{
		Name:         a.name,
		ClusterID:    view.Cluster().ID,
		BootstrapID:  view.Cluster().BootstrapID,
		Version:      api.Version,
		Time:         s.env.Now().UTC(),
		MemberConfig: s.inventory.MemberConfig(view, s.env.Store.ID()),
		Entities:     s.inventory.JoinEntities(view, a.name, a.replaces()),
		Problems:     a.problems,
		NewKey:       a.newKey,
		Replacement:  a.token != nil && a.token.IsReplacement(),
		Offline:      offline,
	}
	if leader, ok := view.Member(view.Leader); ok {
		report.Leader = api.JoinLeader{Name: leader.Name, Address: leader.Address}
	}
	for _, m := range view.Members() {
		if m.ID != a.replaces() {
			report.Addresses = append(report.Addresses, m.Address)
		}
	}
	if view.HasMesh() {
		report.Mesh = meshFor(view, a)
	}
	if report.Replacement {
		for _, r := range view.Tombstones() {
			report.FormerMembers = append(report.FormerMembers, r.ID)
		}
	}
	if a.token != nil && a.token.Witness {
		report.Witness, report.MemberConfig, report.Entities = true, []api.ClusterMemberConfigKey{}, []api.JoinEntity{}
	}
	return report, nil
}

// An applicant is a server that asks to join, and the problems that were found with it.
type applicant struct {
	req   JoinRequest
	token *state.Token // nil if the server came with the trust password
	// name and address are the ones that the server asked for, with defaults filled in.
	name, address string
	// fingerprint may be "" if the certificate cannot be read.
	fingerprint string
	// dialBack is set when the address is good enough to try a connection.
	dialBack bool
	// newKey is set when the server has the key of a member and should make itself a new key.
	newKey   bool
	problems []api.Error
}

func (a *applicant) add(err error) {
	if err != nil {
		a.problems = append(a.problems, *api.AsError(err))
	}
}

// applicant checks that the caller has the right to ask: by a token, the trust password or an earlier claim.
func (s *Admissions) applicant(ctx context.Context, view *raftstore.View, caller, source string, req JoinRequest) (*applicant, error) {
	a := &applicant{req: req, problems: []api.Error{}}
	if req.Token == "" && req.Password != "" {
		if err := s.passwords.Verify(ctx, source, string(req.Password)); err != nil {
			return nil, err
		}
		a.name = req.Name
		a.add(a.readCertificate(req.Certificate, s.env.Now()))
		return a, nil
	}
	if req.Token == "" {
		return a, s.claimed(view, caller, a)
	}
	text, err := api.ParseJoinToken(req.Token)
	if err != nil {
		return nil, err
	}
	certErr := a.readCertificate(req.Certificate, s.env.Now())
	token, problems := tokens.Inspect(view, text, a.fingerprint, s.env.Now())
	if token == nil || tokens.Ended(token, s.env.Now()) != nil {
		return nil, problems[0]
	}
	a.token, a.name = token, req.Name
	a.name = cmp.Or(a.name, text.ServerName)
	for _, p := range problems {
		a.add(p)
	}
	if text.ServerName == token.Name { // otherwise Inspect has reported it already
		a.checkTokenName()
	}
	a.add(certErr)
	return a, nil
}

// claimed fills a from the token that the caller's certificate has claimed.
func (s *Admissions) claimed(view *raftstore.View, caller string, a *applicant) error {
	token, err := claim(view, caller)
	if err != nil {
		return err
	}
	if ended := tokens.Ended(token, s.env.Now()); ended != nil {
		return ended
	}
	a.token, a.name = token, a.req.Name
	a.name = cmp.Or(a.name, token.Name)
	a.checkTokenName()
	a.add(a.readCertificate(token.ClaimedCert, s.env.Now()))
	return nil
}

// claim returns the token that the certificate with that fingerprint has claimed. If the claim has ended, it fails
// with what became of the token.
func claim(view *raftstore.View, fingerprint string) (*state.Token, error) {
	if fingerprint == "" {
		return nil, api.TokenNotClaimed
	}
	if t, ok := view.TokenByClaim(fingerprint); ok {
		return t, nil
	}
	var last *state.Token
	for _, t := range view.Tokens() {
		if t.ClaimedBy == fingerprint && (last == nil || t.EndedAt.After(last.EndedAt)) {
			last = t
		}
	}
	if last != nil {
		if ended := tokens.Ended(last, last.EndedAt); ended != nil {
			return nil, ended
		}
	}
	return nil, api.TokenNotClaimed
}

func (a *applicant) checkTokenName() {
	if err := a.token.CheckName(a.name); err != nil {
		a.add(err)
	}
}

func (a *applicant) readCertificate(text string, now time.Time) error {
	cert, err := trust.ParseCertificate(text)
	if err != nil {
		return err
	}
	a.fingerprint = trust.Fingerprint(cert)
	return trust.CheckValid(cert, now)
}

func (a *applicant) checkName(view *raftstore.View) {
	if err := api.ValidateMemberName(a.name); err != nil {
		a.add(err)
		return
	}
	for _, m := range others(view, a.fingerprint) {
		switch {
		case m.ID == a.replaces():
			a.add(a.token.CheckReplaced(m))
		case m.Name == a.name:
			a.add(api.Errorf(api.NameTaken, "The cluster already has a member with name: %s", a.name))
		}
	}
	if a.token == nil || !a.token.IsReplacement() {
		a.add(view.CheckMemberNameCase(a.name, a.fingerprint))
	}
}

func (a *applicant) checkAddress(view *raftstore.View) {
	address, err := MemberAddress(a.req.Address)
	if err != nil {
		a.add(err)
		return
	}
	a.address = address
	a.dialBack = a.fingerprint != ""
	for _, m := range others(view, a.fingerprint) {
		if m.Address == address && m.ID != a.replaces() {
			a.add(api.Errorf(api.AddressTaken, "The cluster already has a member with address: %s", address))
			a.dialBack = false
		}
	}
}

// checkMesh makes the dial-back use the mesh, if the server has connected to it. The server's cluster address may be behind NAT.
func (a *applicant) checkMesh(view *raftstore.View) {
	switch {
	case !view.HasMesh(), !a.req.OnMesh && view.Has(state.FeatureDefaultMesh):
	case a.token == nil || a.req.Address != "" && !a.req.OnMesh:
		a.add(state.ErrNotOnMesh())
		a.dialBack = false
	case a.dialBack:
		_, port, _ := net.SplitHostPort(a.address) // MemberAddress has accepted it
		a.address = net.JoinHostPort(state.InvitedIdentity(view.MeshPrefix(), a.token.Secret).Address.String(), port)
	}
}

// meshFor returns the members that will be the peers of a joining server.
func meshFor(view *raftstore.View, a *applicant) *api.Mesh {
	mesh := &api.Mesh{Prefix: view.MeshPrefix().String()}
	if a.token != nil {
		mesh.Port = view.MeshPortOf(a.token)
	}
	for _, m := range view.MeshMembers() {
		if m.ID != a.replaces() {
			mesh.Peers = append(mesh.Peers, m.MeshPeer())
		}
	}
	return mesh
}

// replaces is the ID of the member whose place the server takes; "" if it takes none.
func (a *applicant) replaces() string {
	if a.token == nil {
		return ""
	}
	return a.token.Replaces
}

// others returns the members, active and joining, except the server with the certificate of that fingerprint.
func others(view *raftstore.View, fingerprint string) []*state.Member {
	all := append(view.Members(), view.Joining()...)
	return slices.DeleteFunc(all, func(m *state.Member) bool { return m.Fingerprint == fingerprint })
}

func (a *applicant) checkClock(now time.Time, limit time.Duration) {
	if a.req.Time.IsZero() {
		return
	}
	if skew := a.req.Time.Sub(now); skew.Abs() > limit {
		word := "ahead of"
		if skew < 0 {
			word = "behind"
		}
		a.add(api.Errorf(api.ClockSkew, "The clock of the joining server is %s %s the cluster's", skew.Abs().Round(time.Second), word))
	}
}

func (a *applicant) checkVersion(view *raftstore.View) {
	if needed := view.CommandVersion(); a.req.CommandVersion != 0 && a.req.CommandVersion < needed {
		a.add(api.Errorf(api.VersionTooOld, "The joining server supports command version %d, but the cluster requires version %d", a.req.CommandVersion, needed).
			WithHint("install version %s or newer on the joining server", buildinfo.Version()))
	}
}

// dialBackTimeout limits the check of a joining server's address, including the TLS handshake. The kernel of a busy
// server accepts a connection long before its daemon answers. The joining server waits 8 s for the whole preflight.
const dialBackTimeout = 5 * time.Second

// sourceLookupTimeout limits the lookup for the hint after a failed dial-back, whose result the resolver has just had.
const sourceLookupTimeout = 500 * time.Millisecond

// dialBack checks that this member reaches the joining server at the address that the server gave. source is the
// host from which the server calls.
func (s *Admissions) dialBack(ctx context.Context, view *raftstore.View, a *applicant, source string) {
	probeCtx, cancel := context.WithTimeout(ctx, dialBackTimeout)
	defer cancel()
	connectTimer := time.AfterFunc(s.set.ProbeTimeout, cancel)
	defer connectTimer.Stop()
	connected := false
	got, err := s.prober.Probe(probeCtx, a.address, func() { connected = connectTimer.Stop() })
	timedOut := err != nil && probeCtx.Err() != nil
	if err == nil && got == a.fingerprint {
		return
	}
	host, _, _ := net.SplitHostPort(a.address) // MemberAddress has accepted it
	cause := s.set.Lookup.Explain(ctx, a.address, err)
	stall, stalled := errors.AsType[*pathmtu.StallError](err)
	switch {
	case isLoopback(host) && !isLoopback(source):
		a.add(api.Errorf(api.AddressUnreach, "Address %s cannot be reached from the cluster: it is a loopback address", a.address).
			WithHint("specify the address at which the other hosts reach the joining server (ip address)"))
	case cause != nil:
		a.add(api.Errorf(api.AddressUnreach, "Address %s cannot be reached from member %s: %s", a.address, view.MemberName(s.env.Store.ID()), cause).
			WithDetail(cause.Detail).WithHint("%s", cause.Hint))
	case stalled && stall.DropsLarge:
		a.add(api.Errorf(api.AddressUnreach, "Address %s accepted the connection, but did not finish the TLS handshake: "+
			"the path from member %s drops packets of the full MTU of %d bytes", a.address, view.MemberName(s.env.Store.ID()), stall.MTU).
			WithDetail(api.LargePacketsLost).WithHint("on that member, %s", stall.Hint()))
	case timedOut && connected:
		a.add(api.Errorf(api.AddressUnreach, "Address %s accepted the connection, but did not finish the TLS handshake within %s", a.address, dialBackTimeout).
			WithHint("check the address, the load on the joining server and the MTU between the servers; then join again"))
	case timedOut && a.req.OnMesh && view.HasMesh():
		a.add(api.Errorf(api.AddressUnreach, "The joining server's address in the mesh, %s, did not answer within %s", a.address, s.set.ProbeTimeout).
			WithHint("let its firewall accept the traffic on the interfaces iwg*; see docs/how-to/firewall.md"))
	case timedOut:
		a.add(api.Errorf(api.AddressUnreach, "Address %s did not answer within %s", a.address, s.set.ProbeTimeout).
			WithHint("%s", s.translationHint(ctx, view, a, source)))
	case err != nil:
		s.env.Log.Debug("A joining server is unreachable", "address", a.address, "err", err)
		a.add(api.Errorf(api.AddressUnreach, "Address %s cannot be reached from the cluster: %s", a.address, probeFailure(err)).
			WithHint("%s", s.translationHint(ctx, view, a, source)))
	default:
		a.add(api.Errorf(api.AddressUnreach, "Another server answers at %s: its certificate has the fingerprint %.12s, expected %.12s", a.address, got, a.fingerprint).
			WithHint("%s", cmp.Or(s.translationHint(ctx, view, a, source), "specify the joining server's own address")))
	}
}

// translationHint returns the next step for an unreachable server whose request has come from another address than the one that it
// gave; otherwise "".
func (s *Admissions) translationHint(ctx context.Context, view *raftstore.View, a *applicant, source string) string {
	host, _, _ := net.SplitHostPort(a.address) // MemberAddress has accepted it
	from, err := netip.ParseAddr(source)
	if err != nil || from.IsLoopback() || a.req.OnMesh || s.set.Lookup == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, sourceLookupTimeout)
	defer cancel()
	if given, err := s.set.Lookup.Addresses(ctx, host); err != nil || slices.Contains(given, from.Unmap()) {
		return ""
	}
	overMesh := "run incus config set cluster.mesh=true on a member, and join with a new token"
	if view.HasMesh() {
		overMesh = "give it WireGuard, and join with a token from incus cluster add"
	}
	return fmt.Sprintf("the server's request came from %s. If it is behind NAT, only the mesh can reach it: %s. "+
		"Otherwise specify the joining server's own address, and check the port and the firewalls", from, overMesh)
}

func isLoopback(host string) bool { return resolve.IsLocalhost(host) || net.ParseIP(host).IsLoopback() }

// probeFailure says in fixed words why an address was not reached. The error itself would tell the caller about the
// cluster's network.
func probeFailure(err error) string {
	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused"
	case errors.As(err, &timeout) && timeout.Timeout():
		return "timed out"
	case errors.As(err, new(tls.RecordHeaderError)):
		return "the service at that address does not use TLS"
	}
	return "no connection"
}

// MemberAddress checks the address of a member and returns it as it is stored: host:port. It does not resolve names,
// because a name may mean another address on another machine.
func MemberAddress(address string) (string, error) {
	if address == "" {
		return "", api.Errorf(api.AddressInvalid, "Member address must not be empty")
	}
	if err := config.ValidateListenAddress(address, config.AddressOptions{AllowDNS: true}); err != nil {
		return "", api.Errorf(api.AddressInvalid, "Invalid server address %q: %v", address, err)
	}
	canonical := config.CanonicalAddress(address, config.DefaultPort)
	if err := checkRoutable(canonical); err != nil {
		return "", err
	}
	return canonical, nil
}

// checkRoutable rejects link-local and multicast addresses, which not every member can reach. The cluster must also
// never dial link-local addresses, because cloud providers serve instance metadata there.
func checkRoutable(address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil // it is a name, not an IP address
	}
	switch ip := at.Addr().Unmap(); {
	case ip.IsLinkLocalUnicast():
		return api.Errorf(api.AddressInvalid, "Invalid server address %q: Link-local addresses aren't allowed", address)
	case ip.IsMulticast():
		return api.Errorf(api.AddressInvalid, "Invalid server address %q: Multicast addresses aren't allowed", address)
	}
	return nil
}
