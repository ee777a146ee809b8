package state

import (
	"maps"
	"slices"
	"strings"
)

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

func (p *Project) restrictions() map[string]string {
	keys := WithoutEmpty(p.Config)
	maps.DeleteFunc(keys, func(key, _ string) bool { return !strings.HasPrefix(key, "restricted") })
	return keys
}

// HasRestrictionsOf reports whether two projects agree in the keys that limit their tenants. Each change of those counts as a revocation.
func (p *Project) HasRestrictionsOf(other *Project) bool {
	return maps.Equal(p.restrictions(), other.restrictions())
}

// hostAccessGroups are the keys restricted.GROUP.* that bind a tenant also in a project without "restricted".
var hostAccessGroups = []string{"containers", "devices", "idmap"}

// NarrowedBy returns p without the permissions that a later version of it has withdrawn. It leaves the keys that are lists.
func (p *Project) NarrowedBy(later *Project) Project {
	narrowed := *p
	narrowed.Config = WithoutEmpty(p.Config)
	for _, key := range slices.Sorted(maps.Keys(p.restrictions())) {
		if value := p.Config[key]; (value == allow || value == "full") && later.Config[key] != "full" {
			narrowed.Config[key] = later.Config[key]
		}
	}
	if later.restricted() && !p.restricted() { // with its exceptions, which keep what p has permitted without any key
		for _, key := range slices.Sorted(maps.Keys(later.restrictions())) {
			if group, _, _ := strings.Cut(strings.TrimPrefix(key, "restricted."), "."); !slices.Contains(hostAccessGroups, group) {
				narrowed.Config[key] = later.Config[key]
			}
		}
	}
	narrowed.Config = WithoutEmpty(narrowed.Config)
	return narrowed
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
