package state

import (
	"slices"
	"strconv"
	"strings"

	"incusd/api"
)

// Keys that limit instances: of a project all together, of an instance itself.
const (
	limitCPU       = "limits.cpu"
	limitMemory    = "limits.memory"
	limitProcesses = "limits.processes"
)

// example has a value for each limit that a project can add up.
var example = map[string]string{limitCPU: "2", limitMemory: "1GiB", limitProcesses: "500"}

// PermitInstance refuses an instance that is to be made (old is nil) or changed, if the rules of its project forbid it
// now. The command that does it decides again. This is for what has to be done on a machine before that, or takes long.
func (v *View) PermitInstance(old, next *Instance) error {
	return (&transaction{Txn: v.txn, needed: neededVersion(v.txn)}).permitInstance(old, next)
}

// PermitOneMore refuses one more instance, whatever it is, if the project may have no more now. PermitInstance has to know
// the instance, and an image may have to be downloaded for that.
func (v *View) PermitOneMore(project string) error {
	p, ok := v.Project(project)
	if !ok {
		return nil
	}
	all := usageIn(v.txn, project, "")
	all.instances++
	for _, key := range []string{"limits.containers", "limits.instances"} {
		for _, b := range p.countBreaches(key, holding{others: func(string) usage { return all }}) {
			return b.err
		}
	}
	return nil
}

// permitInstance decides about an instance that is made (old is nil) or changed, by the rules of its project.
func (tx *transaction) permitInstance(old, next *Instance) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if !ok {
		return api.Errorf(api.NotFound, "Project not found")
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
	others := tx.allBut(p.Name, had...)
	return tx.permit(p, holding{others: others, instances: had}, p, holding{others: others, instances: []*expandedInstance{expandForRules(tx.Txn, next)}})
}

// permitMember refuses a member that the instances of a project must not be on.
func (tx *transaction) permitMember(p *Project, id string) error {
	allowed := p.AllowedGroups()
	m, ok := memberTable.get(tx.Txn, primary, id)
	if !ok || allowed == nil || slices.ContainsFunc(allowed, func(group string) bool { return slices.Contains(m.Groups, group) }) {
		return nil
	}
	return api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster member: %q", m.Name).
		WithHint("%s of project %q names the groups of members that it may use", restrictedGroups, p.Name)
}

// AllowedGroups returns the groups of members that may have instances of the project; nil if all may.
func (p *Project) AllowedGroups() []string {
	if !p.restricted() {
		return nil
	}
	return api.ParseList(p.Config[restrictedGroups])
}

// instancesForRules returns all instances of a project, with those that are being deleted.
func (tx *transaction) instancesForRules(project string) []*expandedInstance {
	var all []*expandedInstance
	for _, i := range instancesIn(tx.Txn, project) {
		all = append(all, expandForRules(tx.Txn, i))
	}
	return all
}

// putProfile writes a profile that was changed. It refuses a change by which the instances that have the profile break
// the rules of their projects.
func (tx *transaction) putProfile(next *Profile) error {
	users := instancesHaving(tx.Txn, next)
	before, inputs := make([]*expandedInstance, len(users)), map[string]string{}
	for n, i := range users {
		before[n], inputs[i.ID] = expandForRules(tx.Txn, i), tx.cloudInitInput(i)
	}
	profileTable.put(tx, next)
	for len(users) > 0 {
		n := slices.IndexFunc(users, func(i *Instance) bool { return i.Project != users[0].Project })
		if n < 0 {
			n = len(users)
		}
		project := users[0].Project
		if err := tx.permitInstances(project, before[:n], users[:n]); err != nil && !tx.tells(project) {
			return api.Errorf(api.ProjectLimit, "Another project has the profile, and would break its rules").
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

// tells reports whether the requestor may learn what is in a project or, if that is empty, in all projects.
func (tx *transaction) tells(project string) bool {
	if tx.cmd.Requestor == nil {
		return true
	}
	own := tx.asker().certificate
	return own == nil || slices.Contains(own.Projects, project)
}

// permitInstances decides about a change of several instances of one project, which the tables have already. It brings
// the project's usage up to date.
func (tx *transaction) permitInstances(project string, before []*expandedInstance, users []*Instance) error {
	had, has := holding{instances: before}, holding{}
	var gone, come []*allotment
	p, ok := projectOf(tx.Txn, project)
	for n, i := range users {
		next := expandForRules(tx.Txn, i)
		if roots := RootDisks(next.Devices); tx.knows(3) && len(roots) > max(1, len(RootDisks(before[n].Devices))) {
			return api.Errorf(api.BadRequest, "Invalid devices of instance %q: More than one root device found", i.Name).
				WithHint("these devices would have the path /: %q; to replace a root disk, use its name", roots)
		}
		if err := p.keepsRoot(before[n], next); err != nil {
			return err
		}
		if next.allotment != before[n].allotment {
			gone, come = append(gone, &before[n].allotment), append(come, &next.allotment)
			allotmentTable.put(tx, &next.allotment)
		}
		has.instances = append(has.instances, next)
	}
	tx.countAllotments(-1, gone...)
	tx.countAllotments(+1, come...)
	if !ok || !p.hasRules() {
		return nil
	}
	had.others = tx.allBut(project, has.instances...)
	has.others = had.others
	return tx.permit(p, had, p, has)
}

// keepsRoot refuses a change of a profile that would leave the files of an instance behind on another pool, or make them
// count less than they may take. A member resizes them when the instance itself is changed, and before that counts.
func (p *Project) keepsRoot(before, next *expandedInstance) error {
	if before.pool != "" && next.pool != before.pool {
		return api.Errorf(api.BadRequest, "At least one instance relies on this profile's root disk device").
			WithHint("its files stay on the pool %s; use another profile for new instances", before.pool)
	}
	isLimited := p != nil && (p.Config[limitDisk] != "" || p.Config[limitPool+next.pool] != "")
	if isLimited && next.disk > 0 && next.disk < before.disk {
		return api.Errorf(api.ProjectLimit, "A profile cannot make the root disk of an instance smaller in project %q, which has a limit on disk space", p.Name).
			WithHint("do it for each instance: incus config device override NAME root size=SIZE")
	}
	return nil
}

// allBut returns the usage of a project without some of its instances.
func (tx *transaction) allBut(project string, without ...*expandedInstance) func(pool string) usage {
	return func(pool string) usage {
		u := usageIn(tx.Txn, project, pool)
		for _, i := range without {
			if pool == "" || pool == i.pool {
				u = u.withInstance(&i.allotment, -1)
			}
		}
		return u
	}
}

// instanceBreaches judges what the instances may use by a limit on the sum. An instance without a limit of its own could
// use more than its project may, so none may be added.
func (p *Project) instanceBreaches(key string, h holding) []breach {
	limit, err := api.ParseSize(p.Config[key])
	if example[key] == "" || err != nil {
		return nil
	}
	used, show := h.usage(""), func(n int64) string { return strconv.FormatInt(n, 10) }
	if key == limitMemory {
		show = sizeText
	}
	var out []breach
	if total := map[string]sum{limitCPU: used.cpus, limitMemory: used.memory, limitProcesses: used.processes}[key].bytes(); total > limit {
		out = append(out, breach{
			what: key, over: total - limit,
			err: api.Errorf(api.ProjectLimit, "Reached maximum aggregate value %q for %q in project %q", p.Config[key], key, p.Name).
				WithHint("the instances would have %s together; incus project info %s shows what they have", show(total), p.Name),
			late: api.Errorf(api.ProjectLimit, "%q is too low: current total is %q", key, show(total)),
		})
	}
	for _, i := range h.instances {
		if i.deleting || amount(i.Config, key) > 0 {
			continue
		}
		err := api.Errorf(api.ProjectLimit, "Instance %q in project %q has no %q config, either directly or via a profile", i.Name, p.Name, key).
			WithHint("the project limits the sum, so each instance needs a limit of its own, such as %s=%s", key, example[key])
		if value := i.Config[key]; value != "" {
			err = api.Errorf(api.ProjectLimit, "Failed parsing %q for instance %q in project %q", key, i.Name, p.Name).
				WithHint("the project limits the sum, and %s cannot be added up: use a number, such as %s", value, example[key])
		}
		out = append(out, breach{what: key + " " + i.id, err: err, late: err})
	}
	return out
}

// countBreaches judges how many instances there are. All of them are containers.
func (p *Project) countBreaches(key string, h holding) []breach {
	limit, err := strconv.ParseInt(p.Config[key], 10, 64)
	if err != nil || key != "limits.instances" && key != "limits.containers" {
		return nil
	}
	n := int64(h.usage("").instances)
	if n <= limit {
		return nil
	}
	b := breach{
		what: key, over: n - limit,
		err:  api.Errorf(api.ProjectLimit, "Reached maximum number of instances in project %q", p.Name),
		late: api.Errorf(api.ProjectLimit, "%q is too low: there currently are %d total instances in project %q", key, n, p.Name),
	}
	if key == "limits.containers" {
		b.err = api.Errorf(api.ProjectLimit, "Reached maximum number of instances of type %q in project %q", api.InstanceContainer, p.Name)
		b.late = api.Errorf(api.ProjectLimit, "%q is too low: there currently are %d instances of type %s in project %q", key, n, api.InstanceContainer, p.Name)
	}
	b.err = b.err.WithHint("%s is %d; delete one, or let an administrator raise the limit", key, limit)
	return []breach{b}
}

// rootBreaches judges the sizes of root disks by a limit on disk space.
func (p *Project) rootBreaches(key string, h holding, pool string) []breach {
	var out []breach
	for _, i := range h.instances {
		if i.deleting || i.disk > 0 || pool != "" && pool != i.pool {
			continue
		}
		err := api.Errorf(api.ProjectLimit, "Instance %q in project %q has no %q config set on the root device either directly or via a profile", i.Name, p.Name, "size").
			WithHint("%s limits the sizes of disks, so each needs one: incus create -d root,size=10GiB, for example", key)
		out = append(out, breach{what: strings.Join([]string{key, "root", i.id}, " "), err: err, late: err})
	}
	return out
}
