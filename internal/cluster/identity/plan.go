package identity

import (
	"time"

	"incusd/internal/state"
	"incusd/internal/trust"
)

// A step is one action of a certificate renewal.
type step int

const (
	stepNone     step = iota
	stepGenerate      // generate and save the pending key pair
	stepPropose       // write the pending certificate into the member's row
	stepInstall       // make the pending pair the current one
	stepConfirm       // remove the former certificate from the row
	stepDiscard       // delete the pending pair, which is already installed
)

// plan returns the next step, given the member's row and the fingerprints of the current and the pending certificate.
// next is "" if none is pending.
func plan(row *state.Member, current, next string, due bool) step {
	switch {
	case next == current && next != "":
		return stepDiscard
	case next != "" && row.Fingerprint == next:
		return stepInstall
	case row.Fingerprint != current:
		return stepNone // the files were replaced by hand; see docs/how-to/certificates.md
	case next != "":
		return stepPropose
	case row.Former != "":
		return stepConfirm
	case due:
		return stepGenerate
	}
	return stepNone
}

// renewalDue reports whether the server should generate a new certificate. A generated certificate is renewed ahead of
// its expiry. One that an administrator supplied is replaced only on a member and after it has expired, because nothing
// else maintains a member's certificate.
func renewalDue(current *trust.KeyPair, member bool, now time.Time) bool {
	if !trust.RenewalDue(current.Cert, now) { // first, because Generated verifies a signature
		return false
	}
	return current.Generated() || member && now.After(current.Cert.NotAfter)
}
