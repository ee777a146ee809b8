package recovery

import (
	"bytes"
	"fmt"
	"io"

	"incusd/internal/collect"
	"incusd/internal/state"
)

// A revocation is a command that takes access away in a backup. subject names who loses it, in printable ASCII.
type revocation struct {
	subject string
	kind    string
	body    any
}

// CarryRevocations returns a backup without the access that a later backup of the same cluster no longer grants, and names the
// clients and keys that lose access. It fails like ReadBackup.
func CarryRevocations(backup []byte, later io.Reader) (revised []byte, subjects []string, err error) {
	header, tables, err := ReadBackup(bytes.NewReader(backup))
	if err != nil {
		return nil, nil, err
	}
	_, laterTables, err := ReadBackup(later)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range revocationsBetween(tables.View(), laterTables.View()) {
		view := tables.View()
		if err := apply(tables, view.Index()+1, view.Term(), header.CreatedAt, r.kind, r.body); err != nil {
			return nil, nil, fmt.Errorf("revoke the access of %s: %w", r.subject, err)
		}
		subjects = append(subjects, r.subject)
	}
	var out bytes.Buffer
	err = WriteBackup(&out, tables.View(), header.CreatedAt)
	return out.Bytes(), subjects, err
}

// revocationsBetween returns the commands after which earlier grants only the access that both states grant. Access that was added
// in between stays out, because it may be the reason for going back.
func revocationsBetween(earlier, later *state.View) (all []revocation) {
	for _, key := range earlier.AccessKeys().RevokedBy(later.AccessKeys()) {
		all = append(all, revocation{key, state.KindConfigSet, state.ConfigSet{Set: map[string]string{key: ""}}})
	}
	for _, c := range earlier.Certificates() {
		switch now, isTrusted := later.Certificate(c.Fingerprint); {
		case !isTrusted:
			all = append(all, revocation{describeClient(c), state.KindCertificateRemove, state.CertificateRemove{Fingerprint: c.Fingerprint}})
		case c.Exceeds(now):
			body := state.CertificateUpdate{Fingerprint: c.Fingerprint, Certificate: restrictedTo(earlier, *c, now.Projects)}
			all = append(all, revocation{describeClient(c), state.KindCertificateUpdate, body})
		}
	}
	if !earlier.AccessKeys().Authority || !later.AccessKeys().Authority {
		return all
	}
	// A client of the authority is an administrator while it has no entry.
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
