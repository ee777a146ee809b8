package recovery

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// maxRevokedNames keeps a warning within the size of an HTTP header.
const maxRevokedNames = 20

// A revocation is a command that takes access away in a backup. subject names who loses it, in printable ASCII.
type revocation struct {
	subject string
	kind    string
	body    any
}

// CarryRevocations returns a backup without the access that a later backup of the same cluster no longer grants. The warnings name
// the clients and keys that lose access, and a cluster key that returns. It fails like ReadBackup.
func CarryRevocations(backup []byte, later io.Reader) (revised []byte, warnings []string, err error) {
	header, tables, err := ReadBackup(bytes.NewReader(backup))
	if err != nil {
		return nil, nil, err
	}
	_, laterTables, err := ReadBackup(later)
	if err != nil {
		return nil, nil, err
	}
	var subjects []string
	for _, r := range revocationsBetween(tables.View(), laterTables.View()) {
		view := tables.View()
		if err := apply(tables, view.Index()+1, view.Term(), header.CreatedAt, r.kind, r.body); err != nil {
			return nil, nil, fmt.Errorf("revoke the access of %s: %w", r.subject, err)
		}
		subjects = append(subjects, r.subject)
	}
	narrowed, differing := narrowProjects(tables, laterTables.View(), header.CreatedAt)
	subjects = append(subjects, narrowed...)
	if len(subjects) > 0 {
		warnings = append(warnings, "access that was removed or narrowed after this backup is not restored: "+shortList(subjects))
	}
	if len(differing) > 0 {
		warnings = append(warnings, "the keys restricted.* were changed after this backup, and former values return; review those of "+
			shortList(differing))
	}
	if key := tables.View().Cluster().Key; key != "" && key != laterTables.View().Cluster().Key {
		warnings = append(warnings, "the cluster key was replaced after this backup, and the former one returns: if it has leaked, "+
			"run incus cluster rotate-key; clients that pin the later certificate must add their remotes again")
	}
	var out bytes.Buffer
	err = WriteBackup(&out, tables.View(), header.CreatedAt)
	return out.Bytes(), warnings, err
}

func shortList(names []string) string {
	if len(names) > maxRevokedNames {
		names = append(names[:maxRevokedNames:maxRevokedNames], fmt.Sprintf("and %d more", len(names)-maxRevokedNames))
	}
	return strings.Join(names, ", ")
}

// narrowProjects withdraws the permissions of projects that later has withdrawn. It names those projects, and those whose restrictions
// still differ, as when an instance of the backup needs a permission.
func narrowProjects(tables *state.Store, later *state.View, at time.Time) (narrowed, differing []string) {
	for _, p := range tables.View().Projects() {
		now, exists := later.Project(p.Name)
		if !exists {
			continue
		}
		name, next, view := fmt.Sprintf("project %+q", p.Name), p.NarrowedBy(now), tables.View()
		if !next.HasRestrictionsOf(p) {
			body := state.ProjectUpdate{Project: next, Expect: p.Hash()}
			if err := apply(tables, view.Index()+1, view.Term(), at, state.KindProjectUpdate, body); err == nil {
				narrowed, p = append(narrowed, name), &next
			}
		}
		if !p.HasRestrictionsOf(now) {
			differing = append(differing, name)
		}
	}
	return narrowed, differing
}

// revocationsBetween returns the commands after which earlier grants only the access that both states grant. Access that was added
// in between stays out, because it may be the reason for going back.
func revocationsBetween(earlier, later *state.View) (all []revocation) {
	for _, key := range earlier.AccessKeys().RevokedBy(later.AccessKeys()) {
		all = append(all, revocation{key, state.KindConfigSet, state.ConfigSet{Set: map[string]string{key: ""}}})
	}
	// A client of the authority is an administrator while it has no entry.
	trustsAuthority := earlier.AccessKeys().Authority && later.AccessKeys().Authority
	for _, c := range earlier.Certificates() {
		switch now, isTrusted := later.Certificate(c.Fingerprint); {
		case !isTrusted && trustsAuthority && (c.Restricted || c.Type != api.CertificateClient):
			body := state.CertificateUpdate{Fingerprint: c.Fingerprint, Certificate: restrictedTo(earlier, *c, nil)}
			all = append(all, revocation{describeClient(c), state.KindCertificateUpdate, body})
		case !isTrusted:
			all = append(all, revocation{describeClient(c), state.KindCertificateRemove, state.CertificateRemove{Fingerprint: c.Fingerprint}})
		case c.Exceeds(now):
			body := state.CertificateUpdate{Fingerprint: c.Fingerprint, Certificate: restrictedTo(earlier, *c, now.Projects)}
			all = append(all, revocation{describeClient(c), state.KindCertificateUpdate, body})
		}
	}
	if !trustsAuthority {
		return all
	}
	for _, c := range later.Certificates() {
		if _, hadEntry := earlier.Certificate(c.Fingerprint); c.Restricted && !hadEntry {
			body := state.CertificateAdd{Certificate: restrictedTo(earlier, *c, c.Projects)}
			all = append(all, revocation{describeClient(c), state.KindCertificateAdd, body})
		}
	}
	return all
}

// restrictedTo returns c with access to only those of the projects that exist in view, and that c may use.
func restrictedTo(view *state.View, c state.Certificate, projects []string) state.Certificate {
	isGranted := collect.Set(c.Projects)
	c.Projects = collect.Filter(projects, func(name string) bool {
		_, exists := view.Project(name)
		return exists && (!c.Restricted || isGranted[name])
	})
	c.Restricted = true
	return c
}

func describeClient(c *state.Certificate) string {
	return fmt.Sprintf("%+.40q (%.12s)", c.Name, c.Fingerprint)
}
