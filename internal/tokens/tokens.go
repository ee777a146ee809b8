package tokens

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// A Service issues, claims, redeems and revokes tokens. It holds no state of its own.
type Service struct {
	env controller.Env
	// hashing limits the hashes of passwords that are computed at the same time to one.
	hashing *allowance.Limiter
	// endpoint and port are the arguments of ForMesh.
	endpoint string
	port     uint16
}

// ForMesh returns a service whose join tokens make the members of the mesh connect to an endpoint, and the new server listen on a
// UDP port. Either may be the zero value, which selects the default.
func (s *Service) ForMesh(endpoint string, port uint16) *Service {
	return &Service{env: s.env, hashing: s.hashing, endpoint: endpoint, port: port}
}

// New returns the service for the tokens in env.Store.
func New(env controller.Env) *Service {
	return &Service{env: env, hashing: &allowance.Limiter{Total: 1}}
}

// secretSize is the length of a secret in bytes; its text is twice as long.
const secretSize = 32

func newSecret() string {
	var b [secretSize]byte
	rand.Read(b[:]) // never fails: see crypto/rand
	return hex.EncodeToString(b[:])
}

// Hash returns the key under which the store keeps the token with that secret: the lower-case hex SHA-256 of the
// secret's text.
func Hash(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// Issue creates a token for the member called name. If there is an earlier token for that name, it is revoked, and a
// join with it is aborted. Issue fails with NameInvalid, NotClustered, NameTaken if such a member exists, and
// ConfigInvalid if cluster.join_token_expiry cannot be read. It blocks until the change is committed or ctx ends; see
// raftstore.Propose for an unknown outcome.
func (s *Service) Issue(ctx context.Context, name string, requestor *api.EventRequestor) (*state.Token, error) {
	return s.issue(ctx, name, newMember, requestor)
}

// IssueWitness is Issue for a witness.
func (s *Service) IssueWitness(ctx context.Context, name string, requestor *api.EventRequestor) (*state.Token, error) {
	return s.issue(ctx, name, newWitness, requestor)
}

// IssueReplacement is Issue for a server that takes the place of the offline or former member called name. An offline
// member is removed at the moment when the server becomes a member. IssueReplacement fails with MemberNotFound for a name
// that no member can have had, and with MemberOnline while the member takes part in the cluster.
func (s *Service) IssueReplacement(ctx context.Context, name string, requestor *api.EventRequestor) (*state.Token, error) {
	t, err := s.issue(ctx, name, successor, requestor)
	if errors.Is(err, api.MemberOnline) { // the user may have followed a hint about a former member of that name
		return nil, api.AsError(err).WithHint("to replace that server, stop it and wait until incus cluster list shows it as offline; " +
			"any other server has to join under another name")
	}
	return t, err
}

// A place records in a token which member its server replaces, or returns why the token's name is not available.
type place func(view *raftstore.View, t *state.Token) error

func newMember(view *raftstore.View, t *state.Token) error {
	if _, taken := view.MemberByName(t.Name); taken {
		return api.Errorf(api.NameTaken, "The cluster already has a member with name: %s", t.Name)
	}
	return nil
}

func newWitness(view *raftstore.View, t *state.Token) error {
	t.Witness = true
	return newMember(view, t)
}

// successor does not check that the member is offline: the command does that. The successor of a witness is a witness.
func successor(view *raftstore.View, t *state.Token) error {
	former := view.FormerMembers(t.Name)
	switch m, ok := view.MemberByName(t.Name); {
	case ok:
		t.Replaces, t.Witness = m.ID, m.Witness
	case len(former) > 0:
		t.Returns, t.Witness = true, former[0].Witness
	case view.MayHaveLostMembers():
		t.Returns = true
	default:
		return api.Errorf(api.MemberNotFound, "Failed to get member %q: Cluster member not found", t.Name)
	}
	return nil
}

func (s *Service) issue(ctx context.Context, name string, at place, requestor *api.EventRequestor) (*state.Token, error) {
	if err := api.ValidateMemberName(name); err != nil {
		return nil, err
	}
	view, err := s.env.Store.Basis(ctx)
	if err != nil {
		return nil, err
	}
	token, err := s.draft(view, name, at)
	if err != nil {
		return nil, err
	}
	result, err := s.propose(ctx, state.KindTokenIssue, requestor, state.TokenIssue{Token: *token})
	if err != nil {
		return nil, err
	}
	s.env.Log.Info("Join token issued", "name", name, "operation", token.Operation, "expires", token.ExpiresAt)
	issued, err := decode(result, token)
	if err != nil {
		return nil, err
	}
	issued.Secret = token.Secret
	return issued, nil
}

// draft makes a token. It decides everything that depends on the clock or on chance.
func (s *Service) draft(view *raftstore.View, name string, at place) (*state.Token, error) {
	cluster := view.Cluster()
	if !cluster.Enabled {
		return nil, api.NotClustered
	}
	fingerprint, err := fingerprintOf(cluster)
	if err != nil {
		return nil, err
	}
	token, err := s.newToken(view, name, fingerprint, "cluster.join_token_expiry")
	if err != nil {
		return nil, err
	}
	if err := at(view, token); err != nil {
		return nil, err
	}
	if err := view.CheckTokenNameCase(token, token.CreatedAt); err != nil {
		return nil, err
	}
	if s.port != 0 && !view.HasMesh() {
		return nil, api.Errorf(api.BadRequest, "The cluster has no mesh, so a new server needs no UDP port").
			WithHint("omit the port, or enable the mesh first: incus config set cluster.mesh=true")
	}
	token.MeshPort = s.port
	token.Mesh = view.MeshOf(token)
	if token.MeshEndpoint, err = s.meshEndpoint(view, token); err != nil {
		return nil, err
	}
	token.Addresses = addresses(view, Text(token))
	if len(token.Addresses) == 0 {
		return nil, api.Errorf(api.NoAddress, "No member of the cluster has an address to put into a join token")
	}
	return token, nil
}

// meshEndpoint returns where the members reach the server of a token. A replacement is expected where its predecessor was.
func (s *Service) meshEndpoint(view *raftstore.View, t *state.Token) (string, error) {
	replaced, replaces := view.Member(t.Replaces)
	switch {
	case s.endpoint == "" && replaces && view.HasMesh():
		return replaced.Config[state.MeshEndpoint], nil
	case s.endpoint == "":
		return "", nil
	case !view.HasMesh():
		return "", api.Errorf(api.BadRequest, "The cluster can only connect to a new server's address over a mesh").
			WithHint("enable it first: incus config set cluster.mesh=true")
	}
	_, _, err := api.SplitMeshEndpoint(s.endpoint)
	return s.endpoint, err
}

// newToken returns a token with a new secret, which expires as a configuration key says.
func (s *Service) newToken(view *raftstore.View, name, fingerprint, expiryKey string) (*state.Token, error) {
	now := s.env.Now().UTC()
	expires, err := api.Expiry(config.Get(view.Config(), expiryKey), now)
	if err != nil {
		return nil, api.Errorf(api.ConfigInvalid, "%s: %v", expiryKey, err)
	}
	secret := newSecret()
	return &state.Token{
		Hash:        Hash(secret),
		Secret:      secret,
		Name:        name,
		Operation:   uuid.NewString(),
		Issuer:      s.env.Store.ID(),
		Fingerprint: fingerprint,
		CreatedAt:   now,
		ExpiresAt:   expires,
	}, nil
}

func fingerprintOf(cluster state.Cluster) (string, error) {
	cert, err := trust.ParseCertificate(cluster.Certificate)
	if err != nil {
		return "", fmt.Errorf("the cluster's certificate: %w", err)
	}
	return trust.Fingerprint(cert), nil
}

// Claim binds the token to the server with the certificate cert. It writes nothing before it knows that the
// certificate is usable, so a refusal does not use the token up. The same server may claim the token again.
//
// proved says that the caller has the certificate's key. Only then can this claim replace the server's claim on
// another token; otherwise Claim fails with CertTaken.
//
// It fails with CertInvalid or ClockSkew, TokenUnknown, FingerprintMatch, TokenWrongName, TokenUsed, TokenRevoked,
// TokenExpired, and with TokenClaimed while another server has claimed the token. It blocks until the claim is
// committed or ctx ends.
func (s *Service) Claim(ctx context.Context, token *api.ClusterMemberJoinToken, cert *x509.Certificate, proved bool, requestor *api.EventRequestor) (*state.Token, error) {
	if err := trust.CheckValid(cert, s.env.Now()); err != nil {
		return nil, err
	}
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	fingerprint := trust.Fingerprint(cert)
	// Anybody may call this, so guesses are refused before they reach the log. Checks that need the time are left to
	// the command, which has the leader's clock.
	if _, problems := Inspect(view, token, fingerprint, time.Time{}); len(problems) > 0 {
		s.env.Log.Warn("Join token refused", "name", token.ServerName, "fingerprint", fingerprint, "reason", problems[0].Reason)
		return nil, problems[0]
	}
	result, err := s.propose(ctx, state.KindTokenClaim, requestor, state.TokenClaim{
		Hash:        Hash(token.Secret),
		Name:        token.ServerName,
		Fingerprint: fingerprint,
		Certificate: trust.EncodePEM(cert),
		Proved:      proved,
	})
	if m, ok := view.MemberByFingerprint(fingerprint); ok && m.State == state.MemberActive && errors.Is(err, api.CertTaken) {
		return nil, KeyOfMember(m.Name)
	}
	if err != nil {
		return nil, err
	}
	s.env.Log.Info("Join token claimed", "name", token.ServerName, "fingerprint", fingerprint)
	return decode(result, nil)
}

// Inspect returns the stored token with the secret of token, and everything that keeps the server with the
// certificate of that fingerprint from claiming it at the time now. The token is nil if there is none. With the zero
// time Inspect leaves out checks that need the clock.
//
// An unknown or ended token has only that one problem: a caller with such a token must not learn about the others.
// The command "token.claim" checks by the same rules, and decides.
func Inspect(view *raftstore.View, token *api.ClusterMemberJoinToken, fingerprint string, now time.Time) (*state.Token, []*api.Error) {
	// The secret is looked up by its hash. The time of the lookup may tell something about similar hashes, but that
	// does not help anybody to find a secret.
	t, ok := view.Token(Hash(token.Secret))
	if !ok || t.Client != nil {
		return nil, []*api.Error{refuse(api.TokenUnknown)}
	}
	if ended := Ended(t, now); ended != nil {
		return t, []*api.Error{ended}
	}
	var problems []*api.Error
	if err := checkFingerprint(view.Cluster(), token.Fingerprint); err != nil {
		problems = append(problems, api.AsError(err))
	}
	if token.ServerName != t.Name {
		problems = append(problems, api.Errorf(api.TokenWrongName, "The join token was issued for member %q, not for %q", t.Name, token.ServerName))
	}
	held := t.Admitted() || !now.IsZero() && t.ClaimHolds(now)
	if held && t.ClaimedBy != fingerprint {
		problems = append(problems, refuse(api.TokenClaimed))
	}
	return t, problems
}

// checkFingerprint refuses a token that names another certificate than the cluster's, or than an earlier one that has
// endorsed the present one. A server with such a token has found the wrong cluster.
func checkFingerprint(cluster state.Cluster, named string) error {
	current, err := fingerprintOf(cluster)
	if err != nil {
		return err
	}
	for _, known := range append([]string{current}, earlier(cluster)...) {
		if strings.EqualFold(named, known) {
			return nil
		}
	}
	return api.Errorf(api.FingerprintMatch, "The join token names a cluster certificate with fingerprint %.12s, the cluster's is %.12s", named, current)
}

// earlier returns the fingerprints of the earlier certificates that have endorsed the present one.
func earlier(cluster state.Cluster) []string {
	var all []string
	for _, e := range cluster.Endorsements {
		if cert, err := trust.ParseCertificate(e.Certificate); err == nil {
			all = append(all, trust.Fingerprint(cert))
		}
	}
	return all
}

// Reissues makes a new secret for each live token of view.
func Reissues(view *state.View) []state.TokenReissue {
	var all []state.TokenReissue
	for _, t := range view.Tokens() {
		if t.Ended == "" {
			secret := newSecret()
			all = append(all, state.TokenReissue{Hash: t.Hash, NewHash: Hash(secret), NewSecret: secret, NewOperation: uuid.NewString()})
		}
	}
	return all
}

// Ended returns why t cannot be used any more at the time now; nil if it can. With the zero time it leaves out an
// expiry that the leader has not noted yet.
func Ended(t *state.Token, now time.Time) *api.Error { return t.Refusal(now) }

// refuse returns the refusal for reason, with the reason's own text.
func refuse(reason api.Reason) *api.Error { return api.Errorf(reason, "%s", reason.Error()) }

// Revoke ends the token with that operation UUID, and aborts a join with it. It fails with NotFound for an unknown
// operation, and with BadRequest for a token that has ended. It blocks until the change is committed or ctx ends.
func (s *Service) Revoke(ctx context.Context, operation string, requestor *api.EventRequestor) error {
	if _, err := s.propose(ctx, state.KindTokenRevoke, requestor, state.TokenRevoke{Operation: operation}); err != nil {
		return err
	}
	s.env.Log.Info("Join token revoked", "operation", operation)
	return nil
}

func (s *Service) propose(ctx context.Context, kind string, requestor *api.EventRequestor, body any) (state.Result, error) {
	return raftstore.Propose(ctx, s.env.Store, kind, s.env.Now(), requestor, body)
}

// decode reads the token from a command's answer. If the answer is empty, it returns draft.
func decode(result state.Result, draft *state.Token) (*state.Token, error) {
	if len(result.Value) == 0 {
		if draft == nil {
			return nil, errors.New("the command returned no token")
		}
		return draft, nil
	}
	var t state.Token
	if err := json.Unmarshal(result.Value, &t); err != nil {
		return nil, fmt.Errorf("decode the command's result: %w", err)
	}
	return &t, nil
}
