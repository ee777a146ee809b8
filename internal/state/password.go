package state

import (
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

const (
	KindPasswordAttempt = "password.attempt"
	KindTokenGrant      = "token.grant"
)

var passwordCommands = []command{
	declare(KindPasswordAttempt, applyPasswordAttempt, allowAll),
	declare(KindTokenGrant, applyTokenGrant, allowAll),
}

// PasswordAttempt is the body of "password.attempt": a server tries the cluster's password. Attempts are
// limited across the whole cluster, whichever member receives them. Each Source, an IP address, gets five attempts,
// then one more per minute. All sources together get thirty, then one more every ten seconds. If none is left, the
// command is rejected with TooMany. Refund returns an attempt after a correct password.
type PasswordAttempt struct {
	Source string `json:"source"`
	Refund bool   `json:"refund,omitempty"`
}

// TokenGrant is the body of "token.grant": a server knew the cluster's password, and gets a token for
// Token.Name that it has claimed already. If there is a live token of that name that no server has claimed, it claims
// that token instead. If another server has claimed it, the command is rejected with TokenClaimed. The result is the
// Token without Secret.
type TokenGrant struct {
	Token       Token  `json:"token"`
	Fingerprint string `json:"fingerprint"`
	Certificate string `json:"certificate"`
	// Proved has the same meaning as in TokenClaim.
	Proved bool `json:"proved,omitempty"`
}

// These are the limits of PasswordAttempt, for one source and for all sources together.
const (
	sourceAttempts = 5
	sourceRefill   = time.Minute
	allAttempts    = 30
	allRefill      = 10 * time.Second
	// maxSources bounds how many sources are retained.
	maxSources = 1000
)

// attempts is the token bucket of one source. The empty source stands for all sources together.
type attempts struct {
	Source string `json:"source"`
	// Used is the number of consumed attempts. One is refilled after each interval, counted from Since.
	Used  int       `json:"used"`
	Since time.Time `json:"since"`
}

var attemptTable = &table[attempts]{
	name:    "attempt",
	topic:   topicOther,
	indexes: []index[attempts]{{name: primary, key: func(a *attempts) string { return a.Source }}},
	limit:   maxSources,
}

// at returns a refilled up to the time now. If the clock went backwards, nothing is refilled, but no source waits for
// longer than the intervals.
func (a attempts) at(now time.Time, refill time.Duration) attempts {
	passed := now.Sub(a.Since)
	if passed < 0 {
		a.Since = now
		return a
	}
	back := int(min(passed/refill, allAttempts+sourceAttempts))
	if back >= a.Used {
		return attempts{Source: a.Source, Since: now}
	}
	a.Used -= back
	a.Since = a.Since.Add(time.Duration(back) * refill)
	return a
}

func attemptsOf(txn *memdb.Txn, source string, now time.Time) attempts {
	a, ok := attemptTable.get(txn, primary, source)
	if !ok {
		return attempts{Source: source, Since: now}
	}
	return a.at(now, refillOf(source))
}

func refillOf(source string) time.Duration {
	if source == "" {
		return allRefill
	}
	return sourceRefill
}

// AttemptsLeft reports whether source may try the cluster's password at that time. It is only a hint;
// "password.attempt" decides.
func (v *View) AttemptsLeft(source string, now time.Time) bool {
	return inFuture(v.txn, source, now.UTC()) || attemptsLeft(v.txn, source, now.UTC()) == nil
}

// inFuture reports whether a stored time is in the future because the clock went backwards. Only a command can fix
// that.
func inFuture(txn *memdb.Txn, source string, now time.Time) bool {
	for _, s := range []string{source, ""} {
		if a, ok := attemptTable.get(txn, primary, s); ok && a.Since.After(now) {
			return true
		}
	}
	return false
}

// attemptsLeft returns nil if source may try now. Otherwise it returns a rejection that says when to retry.
func attemptsLeft(txn *memdb.Txn, source string, now time.Time) error {
	if a := attemptsOf(txn, source, now); a.Used >= sourceAttempts {
		return tooManyAttempts(a.Since.Add(sourceRefill).Sub(now), "from this address")
	}
	if a := attemptsOf(txn, "", now); a.Used >= allAttempts {
		return tooManyAttempts(a.Since.Add(allRefill).Sub(now), "in this cluster")
	}
	return nil
}

func tooManyAttempts(wait time.Duration, where string) error {
	return api.Errorf(api.TooMany, "Too many cluster password attempts %s; try again in %s", where, wait.Round(time.Second)).
		WithHint("wait, or join with a token: incus cluster add NAME")
}

func applyPasswordAttempt(tx *transaction, b *PasswordAttempt) (any, error) {
	if err := checkKey("source of a password", b.Source); err != nil {
		return nil, err
	}
	if !b.Refund {
		if err := attemptsLeft(tx.Txn, b.Source, tx.now); err != nil {
			return nil, &refusal{api.AsError(err), func(tx *transaction) { tx.rewind(b.Source) }}
		}
	}
	for _, source := range []string{b.Source, ""} {
		a := attemptsOf(tx.Txn, source, tx.now)
		if b.Refund {
			a.Used = max(a.Used-1, 0)
		} else {
			a.Used++
		}
		tx.setAttempts(a)
	}
	return nil, nil
}

// rewind restarts the interval of buckets whose stored time is in the future, so that the wait ends when the error
// says.
func (tx *transaction) rewind(source string) {
	for _, s := range []string{source, ""} {
		if a, ok := attemptTable.get(tx.Txn, primary, s); ok && a.Since.After(tx.now) {
			tx.setAttempts(a.at(tx.now, refillOf(s)))
		}
	}
}

// setAttempts stores a, unless its bucket is full. If there are too many sources, it evicts those with full buckets,
// then the least recently seen.
func (tx *transaction) setAttempts(a attempts) {
	if old, ok := attemptTable.get(tx.Txn, primary, a.Source); ok && a.Used == 0 {
		attemptTable.drop(tx, old)
		return
	}
	if a.Used == 0 {
		return
	}
	attemptTable.put(tx, &a)
	if !attemptTable.isOverfull(tx.counts) {
		return
	}
	var oldest *attempts
	for _, other := range attemptTable.list(tx.Txn, primary) {
		switch {
		case other.Source == "" || other.Source == a.Source:
		case other.at(tx.now, sourceRefill).Used == 0:
			attemptTable.drop(tx, other)
		case oldest == nil || other.Since.Before(oldest.Since):
			oldest = other
		}
	}
	if attemptTable.isOverfull(tx.counts) && oldest != nil {
		attemptTable.drop(tx, oldest)
	}
}

func applyTokenGrant(tx *transaction, b *TokenGrant) (any, error) {
	t, ok := tokenTable.get(tx.Txn, "name", b.Token.Name)
	if !ok || t.endReason(tx.now) != "" {
		if _, err := applyTokenIssue(tx, &TokenIssue{Token: b.Token}); err != nil {
			return nil, err
		}
		t, _ = tokenTable.get(tx.Txn, primary, b.Token.Hash)
	}
	return applyTokenClaim(tx, &TokenClaim{
		Hash: t.Hash, Name: b.Token.Name, Fingerprint: b.Fingerprint, Certificate: b.Certificate, Proved: b.Proved,
	})
}
