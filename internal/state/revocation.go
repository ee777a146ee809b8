package state

import "slices"

// A revocation is a change that takes access away. The cluster counts revocations, and each backup repository records how many of
// them its latest backup of the cluster state includes. A rebuild from a repository that is behind would give the access back.

// Keys of the server's configuration that grant access.
const (
	TrustPassword  = "core.trust_password"
	TrustAuthority = "core.trust_ca_certificates"
)

// Revocations counts the revocations of a cluster.
type Revocations struct {
	Count uint64 `json:"count"`
	// Urgent is the Count at the latest revocation whose backup must not wait.
	Urgent uint64 `json:"urgent,omitempty"`
}

// countRevocation records a revocation. One that a tenant can repeat at will is not urgent, or the tenant could flood the repositories.
func (tx *transaction) countRevocation(isUrgent bool) {
	if !tx.has(FeatureRevocations) {
		return
	}
	c := clusterOf(tx.Txn)
	c.Revocations.Count++
	if isUrgent {
		c.Revocations.Urgent = c.Revocations.Count
	}
	clusterTable.put(tx, &c)
}

// Exceeds reports whether c grants access that other does not.
func (c *Certificate) Exceeds(other *Certificate) bool {
	isDenied := func(project string) bool { return !slices.Contains(other.Projects, project) }
	return other.Restricted && (!c.Restricted || slices.ContainsFunc(c.Projects, isDenied))
}

// AccessKeys is the access that the server's configuration grants.
type AccessKeys struct {
	// Password is the hash of the trust password; empty if there is none.
	Password string
	// Authority is true if the certificate authority's clients are administrators, unless the trust store restricts them.
	Authority bool
}

// AccessKeys returns the access that the server's configuration grants.
func (v *View) AccessKeys() AccessKeys {
	keys := AccessKeys{Authority: v.read().trustsAuthority()}
	if s, ok := configTable.get(v.txn, primary, TrustPassword); ok {
		keys.Password = s.Value
	}
	return keys
}

// RevokedBy returns the configuration keys whose access has ended in later.
func (k AccessKeys) RevokedBy(later AccessKeys) (keys []string) {
	if k.Password != "" && k.Password != later.Password {
		keys = append(keys, TrustPassword)
	}
	if k.Authority && !later.Authority {
		keys = append(keys, TrustAuthority)
	}
	return keys
}
