package state

import (
	"encoding/binary"
	"slices"
	"time"

	"incusd/api"
)

// These are the ways in which a token can end. Before that it is live, and may be claimed.
const (
	TokenUsed    = "used"
	TokenRevoked = "revoked"
	TokenExpired = "expired"
)

// Token is a join token or, if Client is set, a certificate add token. Its key is the
// SHA-256 of the secret, in hex.
type Token struct {
	Hash string `json:"hash"`
	// Secret is kept while the token is live, because administrators may list it.
	Secret string `json:"secret,omitempty"`
	Name   string `json:"name"`
	// Operation is the UUID under which the token appears in /1.0/operations.
	Operation string `json:"operation"`
	// Issuer is the ID of the member that was asked for the token.
	Issuer      string    `json:"issuer"`
	Fingerprint string    `json:"fingerprint"`
	Addresses   []string  `json:"addresses"`
	CreatedAt   time.Time `json:"created_at"`
	// ExpiresAt is when it ends; zero means never.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	// Replaces is the ID of the member whose place the new one takes; empty if there is none.
	Replaces string `json:"replaces,omitempty"`
	// Returns is true if the token admits a server in place of a former member. Command version 3 introduced it.
	Returns bool `json:"returns,omitempty"`
	// Witness is true if the token admits a witness. Command version 3 introduced it.
	Witness bool `json:"witness,omitempty"`
	// Mesh names members of the cluster's mesh, and MeshEndpoint is where they reach the server. Command version 5 introduced both.
	Mesh         *api.Mesh `json:"mesh,omitempty"`
	MeshEndpoint string    `json:"mesh_endpoint,omitempty"`
	// MeshPort is the cluster.mesh_port that the administrator has chosen for the server; 0 if none. It needs FeatureTokenPort.
	MeshPort uint16 `json:"mesh_port,omitempty"`
	// ClaimedBy is the fingerprint of the server that has claimed the token, until ClaimUntil. ClaimUntil is zero
	// while that server has a joining row: the claim then lasts as long as the join. An ended token keeps ClaimedBy,
	// so that this server can be told why it ended.
	ClaimedBy   string    `json:"claimed_by,omitempty"`
	ClaimedCert string    `json:"claimed_cert,omitempty"`
	ClaimUntil  time.Time `json:"claim_until,omitzero"`
	// Ended is empty, TokenUsed, TokenRevoked or TokenExpired. EndedAt says when it ended, and UsedBy is the ID of
	// the member that joined with it.
	Ended   string    `json:"ended,omitempty"`
	EndedAt time.Time `json:"ended_at,omitzero"`
	UsedBy  string    `json:"used_by,omitempty"`
	// Client says what a client gets that redeems the token; nil for a join token. UsedBy is then the fingerprint of
	// that client's certificate.
	Client *ClientGrant `json:"client,omitempty"`
}

// tokenTable holds live and claimed tokens, and tombstones of ended ones.
var tokenTable = &table[Token]{
	name:  "token",
	topic: topicOther,
	indexes: []index[Token]{
		{name: primary, key: func(t *Token) string { return t.Hash }},
		{name: "operation", key: func(t *Token) string { return t.Operation }},
		{name: "name", key: func(t *Token) string { return keyIf(t.Ended == "", t.liveKey()) }},
		{name: "claim", key: func(t *Token) string { return t.ClaimedBy }, many: true},
		{name: "ended", key: func(t *Token) string { return keyIf(t.Ended != "", orderedTime(t.EndedAt)+t.Hash) }},
	},
	count: func(c *counts, t *Token, n int) {
		if t.Ended == "" {
			c.tokens += n
		} else {
			c.tombstones += n
		}
	},
	derive: func(tx *transaction, t *Token, _ int) {
		if t.Mesh != nil { // its server is a peer of the mesh
			tx.topics |= topicMembers
		}
	},
	project: custom[Token]("moveGrants"),
}

// keyIf returns key if cond is true. Otherwise it returns an empty key, which keeps the record out of the index.
func keyIf(cond bool, key string) string {
	if !cond {
		return ""
	}
	return key
}

// orderedTime returns t as a key that sorts like the time.
func orderedTime(t time.Time) string {
	return ordered(uint64(t.Unix())^1<<63) + string(binary.BigEndian.AppendUint32(nil, uint32(t.Nanosecond())))
}

// liveKey returns the key that only one live token may have. For a join token that is its name. Certificate add
// tokens may share names with each other and with members, so their keys begin with a character that no member's name
// has.
func (t *Token) liveKey() string {
	if t.Client != nil {
		return "\x00" + t.Hash
	}
	return t.Name
}

// Clone returns a mutable copy.
func (t *Token) Clone() *Token {
	c := *t
	c.Addresses = slices.Clone(t.Addresses)
	return &c
}

// IsReplacement reports whether t admits a server in place of an offline or former member.
func (t *Token) IsReplacement() bool { return t.Replaces != "" || t.Returns }

// Admitted reports whether a server joins under t currently. Until that join ends, neither t nor its claim expires.
func (t *Token) Admitted() bool { return t.Ended == "" && t.ClaimedBy != "" && t.ClaimUntil.IsZero() }

// ClaimHolds reports whether a server has a valid claim on t at the time now. Every other server is then rejected.
func (t *Token) ClaimHolds(now time.Time) bool {
	return t.Ended == "" && t.ClaimedBy != "" && (t.ClaimUntil.IsZero() || now.Before(t.ClaimUntil))
}

// Expired reports whether t is past its expiry at the time now, whether the leader has recorded that or not.
func (t *Token) Expired(now time.Time) bool {
	if t.Ended != "" || t.Admitted() {
		return t.Ended == TokenExpired
	}
	return !t.ExpiresAt.IsZero() && !now.Before(t.ExpiresAt)
}

// endReason returns why t is no longer valid; "" while it is valid.
func (t *Token) endReason(now time.Time) api.Reason {
	switch {
	case t.Ended == TokenUsed:
		return api.TokenUsed
	case t.Ended == TokenRevoked:
		return api.TokenRevoked
	case t.Expired(now):
		return api.TokenExpired
	}
	return ""
}

// CheckName rejects a server whose name is not the one that the token was issued for.
func (t *Token) CheckName(name string) error {
	if name == t.Name {
		return nil
	}
	return api.Errorf(api.TokenWrongName, "The join token was issued for member %q, not for %q", t.Name, name)
}

const (
	KindTokenIssue  = "token.issue"
	KindTokenRevoke = "token.revoke"
)

var tokenCommands = []command{
	declare(KindTokenIssue, applyTokenIssue, requireAdmin),
	declare(KindTokenRevoke, applyTokenRevoke, requireAdmin),
}

// TokenIssue is the body of "token.issue". In the same command an earlier live token for Name is revoked,
// and a join under it aborted. It is rejected with NameTaken if an active member has the name and is not the one that
// the token replaces. It is rejected with MemberOnline if the member to replace is online.
type TokenIssue struct {
	Token Token `json:"token"`
}

func (b *TokenIssue) requires() Feature { return requiredIf(b.Token.MeshPort != 0, FeatureTokenPort) }

func applyTokenIssue(tx *transaction, b *TokenIssue) (any, error) {
	if !clusterOf(tx.Txn).Enabled {
		return nil, refuse(api.NotClustered)
	}
	if err := checkToken(tx, &b.Token); err != nil {
		return nil, err
	}
	if err := api.ValidateMemberName(b.Token.Name); err != nil {
		return nil, err
	}
	if err := tx.checkTokenName(&b.Token); err != nil {
		return nil, err
	}
	if tx.has(featureNameCase) {
		if err := tx.view().CheckTokenNameCase(&b.Token, tx.now); err != nil {
			return nil, err
		}
	}
	if err := checkMeshSetting(MeshEndpoint, b.Token.MeshEndpoint); err != nil {
		return nil, err
	}
	if earlier, ok := tokenTable.get(tx.Txn, "name", b.Token.Name); ok {
		tx.revoke(earlier)
	}
	if err := tx.roomForToken(); err != nil {
		return nil, err
	}
	t := &Token{
		Hash: b.Token.Hash, Secret: b.Token.Secret, Name: b.Token.Name, Operation: b.Token.Operation, Issuer: b.Token.Issuer,
		Fingerprint: b.Token.Fingerprint, Addresses: b.Token.Addresses, CreatedAt: b.Token.CreatedAt, ExpiresAt: b.Token.ExpiresAt,
		Replaces: b.Token.Replaces, Returns: b.Token.Returns, Witness: b.Token.Witness,
		Mesh: tx.view().MeshOf(&b.Token), MeshEndpoint: b.Token.MeshEndpoint, MeshPort: b.Token.MeshPort,
	}
	return tx.putToken(t)
}

// putToken adds a live token, which names the certificate that the cluster shows now. If the proposer saw a different
// certificate, putToken returns the token without its secret.
func (tx *transaction) putToken(t *Token) (any, error) {
	seen := t.Fingerprint
	if shown := clusterOf(tx.Txn).Fingerprint; shown != "" {
		t.Fingerprint = shown
	}
	tx.addToken(t)
	if t.Fingerprint == seen {
		return nil, nil
	}
	answer := t.Clone()
	answer.Secret = ""
	return answer, nil
}

func (tx *transaction) addToken(t *Token) {
	tokenTable.put(tx, t)
	if t.Client != nil {
		tx.emit("certificate-token-created", "/1.0/certificates", t)
		return
	}
	tx.emit("cluster-token-created", "/1.0/cluster/members", t)
}

func (tx *readTx) roomForToken() error {
	if tx.counts.tokens < MaxTokens {
		return nil
	}
	return api.Errorf(api.TooMany, "There are %d tokens, which is the limit", MaxTokens).
		WithHint("revoke tokens that are not needed: incus cluster revoke-token NAME, incus config trust revoke-token NAME")
}

// checkTokenName returns why no server can become a member with t: there is a member of that name that t does not
// replace, or that is online.
func (tx *readTx) checkTokenName(t *Token) error {
	m, ok := memberTable.get(tx.Txn, "name", t.Name)
	switch {
	case !ok || m.State != MemberActive:
		return nil
	case m.ID == t.Replaces:
		return checkReplaced(m)
	}
	return nameTaken(t.Name)
}

func checkToken(tx *transaction, t *Token) error {
	if err := checkKey("token hash", t.Hash); err != nil {
		return err
	}
	if err := checkKey("operation ID", t.Operation); err != nil {
		return err
	}
	if _, ok := tokenTable.get(tx.Txn, primary, t.Hash); ok {
		return api.Errorf(api.Conflict, "There is a token with that secret already")
	}
	if _, ok := tokenTable.get(tx.Txn, "operation", t.Operation); ok {
		return api.Errorf(api.Conflict, "There is an operation %s already", t.Operation)
	}
	return nil
}

// TokenRevoke is the body of "token.revoke". A join under the token is aborted.
type TokenRevoke struct {
	Operation string `json:"operation"`
}

func applyTokenRevoke(tx *transaction, b *TokenRevoke) (any, error) {
	t, ok := tokenTable.get(tx.Txn, "operation", b.Operation)
	switch {
	case !ok || b.Operation == "":
		return nil, api.Errorf(api.NotFound, "Operation not found")
	case t.Ended != "":
		return nil, badRequest("Only running operations can be cancelled")
	}
	tx.revoke(t)
	return nil, nil
}

// revoke ends t and the join under it.
func (tx *transaction) revoke(t *Token) {
	tx.dropJoining(t)
	t = tx.end(t, TokenRevoked, "")
	tx.emit("operation-cancelled", source("/1.0/operations", t.Operation), t)
}

// consumeToken ends the token with which m has become a member.
func (tx *transaction) consumeToken(m *Member) *Token {
	t, ok := tokenTable.get(tx.Txn, primary, m.Token)
	if !ok {
		return nil
	}
	return tx.end(t, TokenUsed, m.ID)
}

// end makes t a tombstone.
func (tx *transaction) end(t *Token, how, usedBy string) *Token {
	t = t.Clone()
	t.Secret, t.ClaimedCert, t.ClaimUntil = "", "", time.Time{}
	t.Ended, t.EndedAt, t.UsedBy = how, tx.now, usedBy
	tokenTable.put(tx, t)
	for tx.counts.tombstones > MaxTombstones {
		oldest, _ := tokenTable.edge(tx.Txn, "ended", false)
		tokenTable.drop(tx, oldest)
	}
	return t
}

// sweepTokens ends expired tokens, releases expired claims, sets missing expiries, and deletes old tombstones.
func (tx *transaction) sweepTokens() {
	for _, t := range tokenTable.list(tx.Txn, "name") {
		switch {
		case t.Expired(tx.now):
			ended := tx.end(t, TokenExpired, "")
			tx.emit("", "", ended)
		case t.ClaimedBy != "" && !t.ClaimHolds(tx.now):
			tx.release(t)
		case tx.view().LacksExpiry(t):
			t = t.Clone()
			t.ExpiresAt = tx.now.Add(invitationGrace)
			tokenTable.put(tx, t)
			tx.emit("", "", t)
		}
	}
	for _, t := range tokenTable.list(tx.Txn, "ended") {
		if tx.now.Before(t.EndedAt.Add(TombstoneTime)) {
			return
		}
		tokenTable.drop(tx, t)
	}
}
