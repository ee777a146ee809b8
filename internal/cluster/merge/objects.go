package merge

import (
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// shareOrRename decides the name of a profile, an ACL or an address set, and reports whether it has changed. fits reports whether
// the cluster has no object of a name, or an equal one.
func (p *planner) shareOrRename(r ref, fits func(name string) bool) (renamed bool) {
	if p.failed[r.String()] || fits(p.nameOf(r)) {
		return false
	}
	if p.requested[r] {
		p.conflict(r, api.Errorf(api.Conflict, "the cluster has a different %s %q", r.kind, p.nameOf(r)).WithHint("choose another new_name"))
		return false
	}
	p.rename(r, p.freeName(r, fits))
	return true
}

// describeRenamed adds the line of a profile, an ACL or an address set that gets another name.
func (p *planner) describeRenamed(r ref) {
	switch name := p.nameOf(r); {
	case name == r.name:
	case p.requested[r]:
		p.describe(r, "is imported as %q", name)
	default:
		p.describe(r, "differs from the cluster's, and is imported as %q", name)
	}
}

func (p *planner) nameAddressSets() {
	for _, own := range p.own.AddressSets {
		p.shareOrRename(ref{kindAddressSet, own.Project, own.Name}, func(name string) bool {
			theirs, exists := p.cluster.AddressSet(p.projectName(own.Project), name)
			return !exists || theirs.HasSameAddresses(&own)
		})
	}
}

// importAddressSets also has a step for each shared set. It changes nothing, but fails if the cluster's set has changed since.
func (p *planner) importAddressSets() {
	for _, row := range p.own.AddressSets {
		r := ref{kindAddressSet, row.Project, row.Name}
		row.Project, row.Name = p.projectName(r.project), p.nameOf(r)
		p.describeRenamed(r)
		p.add(r, p.rewriterIn(r.project).needs, state.JoinImport{AddressSet: &row})
	}
}

// rewriteACL returns an ACL with the names of the cluster, and the objects that it needs.
func (p *planner) rewriteACL(own state.ACL) (state.ACL, []string) {
	r, w := ref{kindACL, own.Project, own.Name}, p.rewriterIn(own.Project)
	own.Project, own.Name = p.projectName(r.project), p.nameOf(r)
	own.Ingress, own.Egress = w.rules(own.Ingress), w.rules(own.Egress)
	return own, slices.DeleteFunc(w.needs, func(object string) bool { return object == r.String() })
}

// nameACLs repeats until no name changes, because the rename of an ACL changes the rules that name it. A renamed ACL gets a name that
// the cluster lacks, so that it is renamed only once.
func (p *planner) nameACLs() {
	for renamed := true; renamed; {
		renamed = false
		for _, own := range p.own.ACLs {
			row, _ := p.rewriteACL(own)
			fits := func(name string) bool {
				theirs, exists := p.cluster.ACL(row.Project, name)
				return !exists || name == row.Name && theirs.HasSameRules(&row)
			}
			renamed = p.shareOrRename(ref{kindACL, own.Project, own.Name}, fits) || renamed
		}
	}
}

// importACLs imports each ACL after those that it names. Those that are left name each other, and are imported together.
func (p *planner) importACLs() {
	type pending struct {
		ref   ref
		row   state.ACL
		needs []string
	}
	var left []pending
	isLeft := map[string]bool{}
	for _, own := range p.own.ACLs {
		next := pending{ref: ref{kindACL, own.Project, own.Name}}
		next.row, next.needs = p.rewriteACL(own)
		p.describeRenamed(next.ref)
		left = append(left, next)
		isLeft[next.ref.String()] = true
	}
	for before := 0; before != len(left); {
		before = len(left)
		left = slices.DeleteFunc(left, func(a pending) bool {
			if slices.ContainsFunc(a.needs, func(object string) bool { return isLeft[object] }) {
				return false
			}
			p.add(a.ref, a.needs, state.JoinImport{ACLs: []state.ACL{a.row}})
			delete(isLeft, a.ref.String())
			return true
		})
	}
	rows := collect.Map(left, func(a pending) state.ACL { return a.row })
	var needs []string
	for _, a := range left {
		needs = collect.Union(needs, a.needs...)
	}
	for n, a := range left {
		if n > 0 { // this step only passes a failure of the first one on
			rows, needs = []state.ACL{a.row}, []string{left[0].ref.String()}
		}
		p.add(a.ref, needs, state.JoinImport{ACLs: rows})
	}
}

func (p *planner) importProfiles() {
	for _, row := range p.own.Profiles {
		r, w := ref{kindProfile, row.Project, row.Name}, p.rewriterIn(row.Project)
		row.Project, row.Devices = p.projectName(r.project), w.devices(row.Devices)
		if (Step{Needs: w.needs}).isBlocked(p.failed) { // its devices are not final
			p.failed[r.String()] = true
			continue
		}
		p.shareOrRename(r, func(name string) bool {
			theirs, exists := p.cluster.Profile(row.Project, name)
			return !exists || theirs.HasSameSettings(&row)
		})
		row.Name = p.nameOf(r)
		p.describeRenamed(r)
		if _, isShared := p.cluster.Profile(row.Project, row.Name); !isShared {
			p.add(r, w.needs, state.JoinImport{Profile: &row})
		}
	}
}

func (p *planner) importImages() {
	for _, row := range p.own.Images {
		r, w := ref{kindImage, row.Project, row.Fingerprint}, p.rewriterIn(row.Project)
		row.Project, row.Profiles = p.projectName(r.project), w.imageProfiles(row.Profiles)
		lists := row.ProjectProfiles
		row.ProjectProfiles = nil
		for _, project := range slices.Sorted(maps.Keys(lists)) {
			other := p.rewriterIn(project)
			collect.Put(&row.ProjectProfiles, p.projectName(project), other.imageProfiles(lists[project]))
			w.needs = collect.Union(w.needs, other.needs...)
		}
		if theirs, exists := p.cluster.Image(row.Project, row.Fingerprint); exists && theirs.Cached && !row.Cached {
			p.warn("The cluster has the image %.12s as a cached one, which expires when it is unused", row.Fingerprint)
		}
		p.add(r, w.needs, state.JoinImport{Image: &row})
	}
	for _, row := range p.own.Aliases {
		r := ref{kindAlias, row.Project, row.Name}
		row.Project = p.projectName(r.project)
		if theirs, exists := p.cluster.ImageAlias(row.Project, row.Name); exists && theirs.Fingerprint != row.Fingerprint {
			p.describe(r, "stays with the cluster's image; this server's is %.12s", row.Fingerprint)
		}
		p.add(r, []string{ref{kindImage, r.project, row.Fingerprint}.String()}, state.JoinImport{Alias: &row})
	}
}

// imageProfiles rewrites the profiles that new instances of an image get. For those, "default" means the cluster's.
func (w *rewriter) imageProfiles(names []string) (next []string) {
	for _, name := range names {
		if name == api.DefaultProfile {
			next = append(next, name)
		} else if w.exists[ref{kindProfile, w.owner(w.project, state.ProjectFeatureProfiles), name}] { // it may have been deleted
			next = append(next, w.profile(name))
		}
	}
	return next
}
