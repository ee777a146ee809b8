package merge

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// The kinds of objects, as a plan calls them.
const (
	kindPool       = "pool"
	kindNetwork    = "network"
	kindProject    = "project"
	kindProfile    = "profile"
	kindACL        = "acl"
	kindAddressSet = "address-set"
	kindVolume     = "volume"
	kindInstance   = "instance"
	kindImage      = "image"
	kindAlias      = "alias"
	kindForward    = "forward"
)

// apiEntities has the kinds that can be renamed, with their names in the API.
var apiEntities = map[string]string{
	kindPool: state.EntityPool, kindNetwork: state.EntityNetwork, kindVolume: state.EntityVolume, kindProject: kindProject,
	kindProfile: kindProfile, kindInstance: kindInstance, kindACL: "network-acl", kindAddressSet: "network-address-set",
}

// kindOf returns the kind that a request or a row names; "" if it cannot be renamed.
func kindOf(entity string) string {
	for kind, inAPI := range apiEntities {
		if entity == kind || entity == inAPI {
			return kind
		}
	}
	return ""
}

// A ref identifies an object. Pools and projects have no project, and the name of a volume is POOL/NAME.
type ref struct{ kind, project, name string }

func refOf(e *state.Entity) ref { return ref{kindOf(e.Kind), e.Project, path.Join(e.Pool, e.Name)} }

func (r ref) String() string {
	if r.project == "" || r.project == api.DefaultProject {
		return fmt.Sprintf("%s %q", r.kind, r.name)
	}
	return fmt.Sprintf("%s %q in project %q", r.kind, r.name, r.project)
}

// base returns the name without the pool of a volume.
func (r ref) base() string { return r.name[strings.LastIndexByte(r.name, '/')+1:] }

// renameHint returns the preseed's entry that renames the object.
func (r ref) renameHint(newName string) string {
	project := ""
	if r.project != "" && r.project != api.DefaultProject {
		project = "project: " + r.project + ", "
	}
	return fmt.Sprintf("add to the list rename in a preseed: {entity: %s, %sname: %s, new_name: %s}",
		apiEntities[r.kind], project, r.name, newName)
}

// listObjects returns the server's objects that can be renamed.
func listObjects(own *Inventory) (all []ref) {
	for _, row := range own.Projects {
		all = append(all, ref{kindProject, "", row.Name})
	}
	for _, row := range slices.Concat(own.Pools, own.Networks, own.Volumes) {
		all = append(all, refOf(&row))
	}
	for _, row := range own.AddressSets {
		all = append(all, ref{kindAddressSet, row.Project, row.Name})
	}
	for _, row := range own.ACLs {
		all = append(all, ref{kindACL, row.Project, row.Name})
	}
	for _, row := range own.Profiles {
		all = append(all, ref{kindProfile, row.Project, row.Name})
	}
	for _, row := range own.Instances {
		all = append(all, ref{kindInstance, row.Project, row.Name})
	}
	return all
}

// readRenames validates the renames of the request, and records them.
func (p *planner) readRenames() {
	byName := map[ref][]ref{} // a volume is also found without its pool
	for _, r := range p.objects {
		byName[r] = append(byName[r], r)
		if r.kind == kindVolume {
			short := ref{r.kind, r.project, r.base()}
			byName[short] = append(byName[short], r)
		}
	}
	for _, rename := range p.req.Rename {
		r := ref{kindOf(rename.Entity), cmp.Or(rename.Project, api.DefaultProject), rename.Name}
		if r.kind == kindPool || r.kind == kindProject {
			r.project = ""
		}
		if err := p.checkRename(rename, r, byName[r]); err != nil {
			p.plan.Conflicts = append(p.plan.Conflicts, *err)
			continue
		}
		p.names[byName[r][0]] = rename.NewName
		p.requested[byName[r][0]] = true
	}
}

// checkRename validates a rename of the object r, which matches the objects found.
func (p *planner) checkRename(rename api.JoinRename, r ref, found []ref) *api.Error {
	invalid := func(format string, args ...any) *api.Error {
		return api.Errorf(api.BadRequest, "rename: "+format, args...)
	}
	switch {
	case r.kind == "":
		return invalid("unknown entity %.80q", rename.Entity).
			WithHint("use storage-pool, network, project, profile, network-acl, network-address-set, storage-volume or instance")
	case len(found) == 0:
		return invalid("this server has no %.200s", r).WithHint("give the object's present name, and the project that has it")
	case len(found) > 1:
		return invalid("several pools have a %s", r).WithHint("write its name as POOL/NAME")
	case p.requested[found[0]]:
		return invalid("the %s has two entries", r).WithHint("remove one of them")
	case r == ref{kindProject, "", api.DefaultProject}:
		return invalid("the default project cannot be renamed").WithHint("remove the entry")
	}
	if err := checkName(r.kind, rename.NewName); err != nil {
		return invalid("invalid new_name %.80q for the %s: %v", rename.NewName, r, err).WithHint("choose another name")
	}
	// The host renames its directories and interfaces one by one.
	next := ref{r.kind, r.project, path.Join(path.Dir(found[0].name), rename.NewName)}
	if slices.Contains([]string{kindPool, kindNetwork, kindProject, kindVolume}, r.kind) && next != found[0] && p.exists[next] {
		return invalid("the %s cannot get the name of this server's %s", r, next).WithHint("choose another name")
	}
	return nil
}

func checkName(kind, name string) error {
	switch kind {
	case kindInstance, kindACL, kindAddressSet:
		return api.ValidateInstanceName(name)
	case kindNetwork:
		return network.ValidateName(network.DefaultType, name)
	}
	return api.ValidateName(name)
}

// nameOf returns the name that an object of the server has in the cluster.
func (p *planner) nameOf(r ref) string { return cmp.Or(p.names[r], r.base()) }

// projectName returns the name that a project of the server has in the cluster.
func (p *planner) projectName(project string) string {
	return cmp.Or(p.names[ref{kindProject, "", project}], project)
}

// target returns an object of the server as the cluster knows it.
func (p *planner) target(r ref) ref {
	next := ref{r.kind, p.projectName(r.project), p.nameOf(r)}
	if r.kind == kindVolume {
		next.name = path.Join(p.nameOf(ref{kindPool, "", path.Dir(r.name)}), next.name)
	}
	return next
}

// checkDistinct reports the objects that the renames would merge with another one of the server.
func (p *planner) checkDistinct() {
	for _, r := range p.objects {
		if other, isTaken := p.claimed[p.target(r)]; isTaken {
			p.conflict(r, api.Errorf(api.Conflict, "it would have the same name as the %s", other).WithHint("give one of them another name"))
		}
		p.claimed[p.target(r)] = r
	}
}

var notInHostName = regexp.MustCompile(`[^a-zA-Z0-9]+`)

// freeName returns the name of an object with the member's name as a suffix. It adds a number while another object of the server
// has that name, or the cluster has one that isUsable rejects.
func (p *planner) freeName(r ref, isUsable func(name string) bool) string {
	const maxName, maxSuffix = 63, 24
	member := notInHostName.ReplaceAllString(p.req.Name, "-")
	member = strings.Trim(member[:min(len(member), maxSuffix)], "-")
	for n := 1; ; n++ {
		suffix := "-" + cmp.Or(member, "joined")
		if n > 1 {
			suffix += fmt.Sprintf("-%d", n)
		}
		name := strings.ToValidUTF8(r.name[:min(len(r.name), maxName-len(suffix))], "") + suffix
		if _, isClaimed := p.claimed[ref{r.kind, p.projectName(r.project), name}]; !isClaimed && isUsable(name) {
			return name
		}
	}
}

// rename gives an object a name that the request has not asked for.
func (p *planner) rename(r ref, name string) {
	p.names[r] = name
	p.claimed[p.target(r)] = r
}

// suggest is rename for a name that only a request can give. It reports whether the plan may suggest one.
func (p *planner) suggest(r ref, name string) bool {
	if !p.req.Suggest || p.requested[r] {
		return false
	}
	p.renameAndList(r, name)
	return true
}

// renameAndList is rename for a name that the request which confirms the plan must repeat.
func (p *planner) renameAndList(r ref, name string) {
	p.rename(r, name)
	p.plan.Suggested = append(p.plan.Suggested, api.JoinRename{Entity: apiEntities[r.kind], Project: r.project, Name: r.name, NewName: name})
}
