package state

import (
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/textfmt"
)

// Keys that limit instances: in total on a project, individually on an instance.
const (
	limitCPU       = "limits.cpu"
	limitMemory    = "limits.memory"
	limitProcesses = "limits.processes"
)

// example holds a value for each limit that a project can add up.
var example = map[string]string{limitCPU: "2", limitMemory: "1GiB", limitProcesses: "500"}

// PermitInstance checks a new (old is nil) or changed instance against its project's current rules. It is a pre-check
// before slow work or side effects on the host; the command checks again.
func (v *View) PermitInstance(old, next *Instance) error {
	tx := v.read()
	if err := tx.permitInstance(old, next); err != nil || old == nil {
		return err
	}
	if err := tx.permitAttachments(next.Project, tx.foreignNetworksOf(old), tx.foreignNetworksOf(next)); err != nil {
		return err
	}
	tx.before = v.txn
	return tx.checkLeasesOf(next) // a hot-plugged NIC gets its lease before the command
}

// PermitOneMore checks only the project's limits on the number of instances. PermitInstance needs the complete
// instance, which may require an image download.
func (v *View) PermitOneMore(project string) error {
	p, ok := v.Project(project)
	if !ok {
		return nil
	}
	all := usageIn(v.txn, project, "")
	all.instances++
	for _, key := range []string{"limits.containers", "limits.instances"} {
		for _, b := range p.countViolations(key, inventory{others: func(string) usage { return all }}) {
			return b.err
		}
	}
	return nil
}

// permitInstance checks a new (old is nil) or changed instance against its project's rules.
func (tx *readTx) permitInstance(old, next *Instance) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if !ok {
		return api.Errorf(api.NotFound, "Project not found")
	}
	if err := tx.checkNICACLs(old.localOrNil(), next.local()); err != nil {
		return err
	}
	if !p.hasRules() {
		return nil
	}
	if old == nil || old.MemberID != next.MemberID {
		if err := tx.permitMember(p, next.MemberID); err != nil {
			return err
		}
	}
	var had []*expandedInstance
	if old != nil {
		had = []*expandedInstance{expandForRules(tx.Txn, old)}
	}
	others := tx.usageWithout(p.Name, had...)
	return tx.permit(p, inventory{others: others, instances: had}, p, inventory{
		others: others, instances: []*expandedInstance{expandForRules(tx.Txn, next)},
	})
}

// permitMember rejects a member that the instances of a project must not be on.
func (tx *readTx) permitMember(p *Project, id string) error {
	allowed := p.AllowedGroups()
	m, ok := memberTable.get(tx.Txn, primary, id)
	if !ok || allowed == nil || slices.ContainsFunc(allowed, func(group string) bool { return slices.Contains(m.Groups, group) }) {
		return nil
	}
	return api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster member: %q", m.Name).
		WithHint("%s of project %q lists the allowed cluster groups", restrictedGroups, p.Name)
}

// AllowedGroups returns the groups of members that may have instances of the project; nil if all may.
func (p *Project) AllowedGroups() []string {
	if !p.restricted() {
		return nil
	}
	return api.ParseList(p.Config[restrictedGroups])
}

// instancesForRules returns all instances of a project, with those that are being deleted.
func (tx *readTx) instancesForRules(project string) []*expandedInstance {
	return collect.Map(instancesIn(tx.Txn, project), func(i *Instance) *expandedInstance { return expandForRules(tx.Txn, i) })
}

// putProfile writes a profile that was changed. It rejects a change by which the instances that have the profile break
// the rules of their projects.
func (tx *transaction) putProfile(next *Profile) error {
	users := instancesByProfile(tx.Txn, next)
	before, inputs := make([]*expandedInstance, len(users)), map[string]string{}
	for n, i := range users {
		before[n] = expandForRules(tx.Txn, i)
		inputs[i.ID] = tx.cloudInitInput(i)
		tx.parents = append(tx.parents, i.ID) // a profile may hold their schedule
	}
	profileTable.put(tx, next)
	for len(users) > 0 {
		n := slices.IndexFunc(users, func(i *Instance) bool { return i.Project != users[0].Project })
		if n < 0 {
			n = len(users)
		}
		project := users[0].Project
		if err := tx.permitInstances(project, before[:n], users[:n]); err != nil && !tx.mayDisclose(project) {
			return api.Errorf(api.ProjectLimit, "The change would violate the limits or restrictions of another project that uses the profile").
				WithHint("an administrator can change that project")
		} else if err != nil {
			return err
		}
		for _, i := range users[:n] {
			if renewed := tx.withCloudInitID(i, inputs[i.ID]); renewed != i {
				instanceTable.put(tx, renewed)
			}
		}
		users, before = users[n:], before[n:]
	}
	return nil
}

// TryProfile returns a private view of the latest tables after the change of a profile, and the instances that have it.
func (v *View) TryProfile(next *Profile) (after *View, users []*Instance, err error) {
	after, err = v.simulate(func(tx *transaction) error {
		users = instancesByProfile(tx.Txn, next)
		return tx.putProfile(next)
	})
	return after, users, err
}

// CheckProfileUpdate returns the error with which the latest tables would reject "profile.update". It names only objects that by may see.
func (v *View) CheckProfileUpdate(update ProfileUpdate, by *api.EventRequestor) error {
	_, err := v.simulate(func(tx *transaction) error {
		tx.cmd.Kind, tx.cmd.Requestor = KindProfileUpdate, by
		_, err := applyProfileUpdate(tx, &update)
		return err
	})
	return err
}

// RunningWith returns the instances that have a profile, and should run.
func (v *View) RunningWith(p *Profile) []*Instance {
	return collect.Filter(instancesByProfile(v.txn, p), func(i *Instance) bool { return i.Running })
}

// mayDisclose reports whether the requestor may see the contents of a project or, if that is empty, of all projects.
func (tx *readTx) mayDisclose(project string) bool {
	if tx.cmd.Requestor == nil {
		return true
	}
	own := tx.principal().certificate
	return own == nil || slices.Contains(own.Projects, project)
}

// permitInstances checks an already written change of several instances of one project, and updates the project's
// usage.
func (tx *transaction) permitInstances(project string, before []*expandedInstance, users []*Instance) error {
	had, has := inventory{instances: before}, inventory{}
	var gone, come []*allocation
	p, ok := projectOf(tx.Txn, project)
	for n, i := range users {
		next := expandForRules(tx.Txn, i)
		if roots := RootDisks(next.Devices); tx.has(featureInstanceChecks) && len(roots) > max(1, len(RootDisks(before[n].Devices))) {
			return api.Errorf(api.BadRequest, "Invalid devices of instance %q: More than one root device found", i.Name).
				WithHint("these devices would have the path /: %q; to replace a root disk, use its name", roots)
		}
		if err := p.checkRootUnchanged(before[n], next); err != nil {
			return err
		}
		if next.allocation != before[n].allocation {
			gone = append(gone, &before[n].allocation)
			come = append(come, &next.allocation)
			allocationTable.put(tx, &next.allocation)
		}
		has.instances = append(has.instances, next)
	}
	tx.countAllocations(-1, gone...)
	tx.countAllocations(+1, come...)
	if !ok || !p.hasRules() {
		return nil
	}
	had.others = tx.usageWithout(project, has.instances...)
	has.others = had.others
	if err := tx.permit(p, had, p, has); err != nil {
		return err
	}
	for n, next := range has.instances {
		attached := tx.foreignNetworks(project, before[n].Devices)
		if err := tx.permitAttachments(project, attached, tx.foreignNetworks(project, next.Devices)); err != nil {
			return err
		}
	}
	return nil
}

// checkRootUnchanged rejects a profile change that would move an instance's root disk to another pool, or account less
// space than the disk may use. A member resizes a root disk only when the instance itself is changed, and before that
// is accounted.
func (p *Project) checkRootUnchanged(before, next *expandedInstance) error {
	if before.pool != "" && next.pool != before.pool {
		return api.Errorf(api.BadRequest, "At least one instance relies on this profile's root disk device").
			WithHint("its files stay on the pool %s; use another profile for new instances", before.pool)
	}
	isLimited := p != nil && (p.Config[limitDisk] != "" || p.Config[limitPool+next.pool] != "")
	if isLimited && next.disk > 0 && next.disk < before.disk {
		return api.Errorf(api.ProjectLimit,
			"A profile cannot make the root disk of an instance smaller in project %q, which has a limit on disk space", p.Name).
			WithHint("do it for each instance: incus config device override NAME root size=SIZE")
	}
	return nil
}

// usageWithout returns the usage of a project without some of its instances.
func (tx *readTx) usageWithout(project string, without ...*expandedInstance) func(pool string) usage {
	return func(pool string) usage {
		u := usageIn(tx.Txn, project, pool)
		for _, i := range without {
			if pool == "" || pool == i.pool {
				u = u.withInstance(&i.allocation, -1)
			}
		}
		return u
	}
}

// instanceViolations checks the instances' allocations against a limit on their sum. An instance without a limit of its
// own could use more than its project may, so none may be added.
func (p *Project) instanceViolations(key string, h inventory) []violation {
	limit, err := api.ParseSize(p.Config[key])
	if example[key] == "" || err != nil {
		return nil
	}
	used, show := h.usage(""), func(n int64) string { return strconv.FormatInt(n, 10) }
	if key == limitMemory {
		show = textfmt.TruncatedSize
	}
	var out []violation
	if total := map[string]sum{limitCPU: used.cpus, limitMemory: used.memory, limitProcesses: used.processes}[key].bytes(); total > limit {
		out = append(out, violation{
			what: key, over: total - limit,
			err: api.Errorf(api.ProjectLimit, "Reached maximum aggregate value %q for %q in project %q", p.Config[key], key, p.Name).
				WithHint("the instances would use %s in total; incus project info %s shows the current usage", show(total), p.Name),
			ruleErr: api.Errorf(api.ProjectLimit, "%q is too low: current total is %q", key, show(total)),
		})
	}
	if key == limitMemory {
		out = append(out, p.memoryBypasses(h)...)
	}
	for _, i := range h.instances {
		if i.deleting || amount(i.Config, key) > 0 {
			continue
		}
		err := api.Errorf(api.ProjectLimit, "Instance %q in project %q has no %q config, either directly or via a profile",
			i.Name, p.Name, key).
			WithHint("the project limits the total, so each instance needs its own limit, such as %s=%s", key, example[key])
		if value := i.Config[key]; value != "" {
			err = api.Errorf(api.ProjectLimit, "Failed parsing %q for instance %q in project %q", key, i.Name, p.Name).
				WithHint("the project limits the total, and %s cannot be summed; use an absolute value, such as %s", value, example[key])
		}
		out = append(out, violation{what: key + " " + i.id, err: err, ruleErr: err})
	}
	return out
}

// LimitsMemory reports whether a project limits the total memory of its instances.
func (v *View) LimitsMemory(project string) bool {
	p, ok := v.Project(project)
	return ok && p.Config[limitMemory] != ""
}

// memoryBypasses returns the keys that let an instance use more memory than the project accounts for.
func (p *Project) memoryBypasses(h inventory) []violation {
	const enforce, swap = limitMemory + ".enforce", limitMemory + ".swap"
	var out []violation
	for _, i := range h.instances {
		add := func(key string, over int64) {
			err := api.Errorf(api.ProjectLimit, "Instance %q in project %q cannot have %s=%s, which would exceed the project's %q",
				i.Name, p.Name, key, i.Config[key], limitMemory).WithHint("unset %s on the instance and its profiles", key)
			out = append(out, violation{what: key + " " + i.id, over: over, err: err, ruleErr: err, since: featureInstanceChecks})
		}
		if i.deleting {
			continue
		}
		if i.Config[enforce] == "soft" {
			add(enforce, 0)
		}
		if on, isBool := api.ParseBool(i.Config[swap]); isBool && on {
			add(swap, largest)
		} else if size, ok := parseSize(i.Config[swap]); ok {
			add(swap, size)
		}
	}
	return out
}

// countViolations checks the number of instances. All of them are containers.
func (p *Project) countViolations(key string, h inventory) []violation {
	limit, err := strconv.ParseInt(p.Config[key], 10, 64)
	if err != nil || key != "limits.instances" && key != "limits.containers" {
		return nil
	}
	n := int64(h.usage("").instances)
	if n <= limit {
		return nil
	}
	b := violation{
		what: key, over: n - limit,
		err:     api.Errorf(api.ProjectLimit, "Reached maximum number of instances in project %q", p.Name),
		ruleErr: api.Errorf(api.ProjectLimit, "%q is too low: there currently are %d total instances in project %q", key, n, p.Name),
	}
	if key == "limits.containers" {
		b.err = api.Errorf(api.ProjectLimit, "Reached maximum number of instances of type %q in project %q", api.InstanceContainer, p.Name)
		b.ruleErr = api.Errorf(api.ProjectLimit, "%q is too low: there currently are %d instances of type %s in project %q",
			key, n, api.InstanceContainer, p.Name)
	}
	b.err = b.err.WithHint("%s is %d; ask an administrator to raise the limit, or delete an instance that is not needed", key, limit)
	return []violation{b}
}

// rootViolations checks the sizes of root disks against a disk limit.
func (p *Project) rootViolations(key string, h inventory, pool string) []violation {
	var out []violation
	for _, i := range h.instances {
		if i.deleting || i.disk > 0 || pool != "" && pool != i.pool {
			continue
		}
		err := api.Errorf(api.ProjectLimit,
			"Instance %q in project %q has no %q config set on the root device either directly or via a profile", i.Name, p.Name, "size").
			WithHint("%s limits the sizes of disks, so each needs one: incus create -d root,size=10GiB, for example", key)
		out = append(out, violation{what: strings.Join([]string{key, "root", i.id}, " "), err: err, ruleErr: err})
	}
	return out
}
