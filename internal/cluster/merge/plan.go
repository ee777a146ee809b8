package merge

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// A Request has the choices of the administrator, and the identity of the new member.
type Request struct {
	MemberID     string           `json:"member_id"`
	Name         string           `json:"name"`
	Address      string           `json:"address"`
	Rename       []api.JoinRename `json:"rename,omitempty"`
	AllowRestart bool             `json:"allow_restart,omitempty"`
	// Suggest is api.JoinDryRunPost.Suggest.
	Suggest bool `json:"suggest,omitempty"`
}

// A Plan has the steps of a join. It may be executed only if it has no Conflicts.
type Plan struct {
	api.JoinPlan `json:"summary"`
	// Steps are in the order of their dependencies.
	Steps []Step `json:"steps"`
	// Conversions has all pools, networks and volumes of the server, in that order.
	Conversions []entities.Conversion `json:"conversions"`
	// Restarting has the IDs of the instances that restart if they run. Convert adds the process IDs of their containers.
	Restarting map[string]int `json:"restarting"`
	// Exported has subnets of the server that the members get, and Received those of the cluster that the server gets. The summary
	// lacks their conflicts and warnings until the preflight has probed them, and has called Exposures.Judge.
	Exported Exposures `json:"-"`
	Received Exposures `json:"-"`
}

// A Step imports one object.
type Step struct {
	// Object describes the object on the joining server. Needs has the same for the objects that it refers to.
	Object string           `json:"object"`
	Needs  []string         `json:"needs,omitempty"`
	Import state.JoinImport `json:"import"`
}

// isBlocked reports whether an object that the step needs is among those that have failed.
func (s Step) isBlocked(failed map[string]bool) bool {
	return failed[s.Object] || slices.ContainsFunc(s.Needs, func(object string) bool { return failed[object] })
}

// A planner builds a Plan. It reads nothing but its fields.
type planner struct {
	own     *Inventory
	cluster *state.View
	req     Request
	plan    *Plan
	// rehearsal has the cluster after the steps so far.
	rehearsal *state.JoinRehearsal

	objects []ref
	exists  map[ref]bool
	// projects, profiles and networks index the inventory.
	projects map[string]*state.Project
	profiles map[ref]*state.Profile
	networks map[ref]*state.Entity

	// names has the new names. Those in requested come from the request.
	names     map[ref]string
	requested map[ref]bool
	// claimed has the server's object for each name in the cluster.
	claimed map[ref]ref
	// failed has the objects that have a conflict or need one that has, as in Step.Object.
	failed map[string]bool
	// unchecked counts the instances and volumes that need an object with a conflict.
	unchecked int
	// restarts has the IDs of the instances that restart if they run.
	restarts map[string]bool
	// lostAddresses has the addresses that instances give up on an overlay.
	lostAddresses map[netip.Addr]bool
}

// NewPlan returns the plan by which the server with the inventory own joins a cluster.
func NewPlan(own *Inventory, cluster *state.View, req Request) *Plan {
	p := newPlanner(own, cluster, req)
	var err error
	if p.rehearsal, err = cluster.RehearseJoin(req.MemberID, req.Name, req.Address); err != nil {
		p.plan.Conflicts = append(p.plan.Conflicts, *api.AsError(err))
		return p.plan
	}
	for _, phase := range []func(){
		p.readRenames, p.checkDistinct, p.nameProjects, p.planPools, p.nameNetworks, p.nameAddressSets, p.nameACLs,
		p.importProjects, p.importAddressSets, p.importACLs, p.planNetworks, p.importVolumes, p.importProfiles, p.importImages,
		p.importInstances, p.importForwards, p.checkClusterBridges,
	} {
		phase()
	}
	if p.unchecked > 0 {
		p.warn("The cluster's limits and restrictions are not checked yet for %s, because of the conflicts of other objects",
			textfmt.Count(p.unchecked, "object"))
	}
	return p.plan
}

func newPlanner(own *Inventory, cluster *state.View, req Request) *planner {
	summary := api.JoinPlan{Instances: len(own.Instances), Volumes: len(own.Volumes), NotImported: own.NotImported}
	p := &planner{
		own: own, cluster: cluster, req: req, plan: &Plan{JoinPlan: summary, Restarting: map[string]int{}}, objects: listObjects(own),
		projects: map[string]*state.Project{}, profiles: map[ref]*state.Profile{}, networks: map[ref]*state.Entity{},
		names: map[ref]string{}, requested: map[ref]bool{}, claimed: map[ref]ref{}, failed: map[string]bool{}, restarts: map[string]bool{},
		lostAddresses: map[netip.Addr]bool{},
	}
	p.exists = collect.Set(p.objects)
	for _, row := range own.Projects {
		p.projects[row.Name] = &row
	}
	for _, row := range own.Profiles {
		p.profiles[ref{kindProfile, row.Project, row.Name}] = &row
	}
	for _, row := range own.Networks {
		p.networks[refOf(&row)] = &row
	}
	return p
}

// add rehearses the import of an object, and adds its step. It skips an object whose conflict, or that of a dependency, is known.
func (p *planner) add(r ref, needs []string, body state.JoinImport) {
	body.MemberID = p.req.MemberID
	step := Step{Object: r.String(), Needs: needs, Import: body}
	if step.isBlocked(p.failed) {
		if !p.failed[step.Object] && (r.kind == kindInstance || r.kind == kindVolume) {
			p.unchecked++
		}
		p.failed[step.Object] = true
		return
	}
	if err := p.rehearsal.Import(body); err != nil {
		p.conflict(r, api.AsError(err))
		return
	}
	p.plan.Steps = append(p.plan.Steps, step)
}

// conflict records why an object cannot join.
func (p *planner) conflict(r ref, why *api.Error) {
	p.failed[r.String()] = true
	hint := why.Hint
	if why.Reason == api.ProjectLimit {
		hint = "raise the limit in the cluster; or, unless it is the project default, give the project another name with rename"
	} else if hint == "" {
		hint = "change or delete it on this server, or change the cluster"
	}
	p.plan.Conflicts = append(p.plan.Conflicts, *api.Errorf(why.Reason, "%s: %s", r, why.Message).WithHint("%s", hint))
}

// describe adds a line to the plan.
func (p *planner) describe(r ref, format string, args ...any) {
	p.plan.Changes = append(p.plan.Changes, api.JoinChange{Entity: r.kind, Project: r.project, Name: r.name, Effect: fmt.Sprintf(format, args...)})
}

func (p *planner) warn(format string, args ...any) {
	p.plan.Warnings = append(p.plan.Warnings, fmt.Sprintf(format, args...))
}

// enumerate joins names for a message, and abbreviates a long list.
func enumerate(names []string) string {
	const most = 10
	switch last := len(names) - 1; {
	case len(names) > most:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	case last > 0:
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return strings.Join(names, "")
}

// differingKeys returns the sorted keys whose values differ.
func differingKeys(a, b map[string]string) []string {
	var keys []string
	for key := range collect.Merge(a, b) {
		if a[key] != b[key] {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}
