package state

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// A project's configuration sets limits ("limits.*") and restrictions ("restricted.*"). The command that applies a
// change also enforces them, because only Apply serializes requests. A change is rejected only for violations that it
// introduces or worsens, never for existing ones. So data that predates a rule can still be edited, and excess usage
// can be reduced step by step.

const (
	limitDisk     = "limits.disk"
	limitPool     = limitDisk + ".pool." // and the name of the pool
	limitNetworks = "limits.networks"
)

// An inventory holds the resources of a project that a change affects.
type inventory struct {
	volumes []*Entity
	// others returns the usage of the remaining volumes and instances and of images, which are not checked
	// individually: on a pool or, if that is empty, on all pools. It may be nil.
	others    func(pool string) usage
	networks  int64
	profiles  []*Profile
	instances []*expandedInstance
}

// usage returns the usage of everything on a pool or, if that is empty, on all pools.
func (h inventory) usage(pool string) usage {
	var u usage
	if h.others != nil {
		u = h.others(pool)
	}
	for _, v := range h.volumes {
		if pool == "" || v.Pool == pool {
			u = u.with(v, +1)
		}
	}
	for _, i := range h.instances {
		if pool == "" || i.pool == pool {
			u = u.withInstance(&i.allocation, +1)
		}
	}
	return u
}

// A violation is one breach of a project's rules.
type violation struct {
	// what identifies the violation by its rule and the offending object.
	what string
	// over is the amount by which a limit is exceeded; 0 for restrictions.
	over int64
	// err rejects a change that would violate the rule. ruleErr rejects a new rule that existing objects violate.
	err, ruleErr *api.Error
	// since is the feature that introduced the rule, if it is newer than featureProjectRules.
	since Feature
	// until is the feature that abolished the rule; 0 for none.
	until Feature
}

func (tx *readTx) hasAbolished(b violation) bool { return b.until != 0 && tx.has(b.until) }

// permit rejects a change that introduces or worsens a violation. had and old are the project's inventory and rules
// before the change; has and next are those after it. Either or both may change.
func (tx *readTx) permit(old *Project, had inventory, next *Project, has inventory) error {
	broken := append(next.violations(has), tx.nicViolations(next, has)...)
	if len(broken) == 0 || !tx.has(featureProjectRules) {
		return nil
	}
	before := map[string]int64{}
	for _, b := range append(old.violations(had), tx.nicViolations(old, had)...) {
		if !tx.hasAbolished(b) {
			before[b.what] = b.over
		}
	}
	for _, b := range broken {
		over, known := before[b.what]
		switch {
		case known && b.over <= over, !tx.has(b.since), tx.hasAbolished(b):
		case old != next:
			return b.ruleErr
		default:
			return b.err
		}
	}
	return nil
}

// permitVolume checks a new (old is nil) or changed volume against its project's rules. It allows all other entities.
func (tx *readTx) permitVolume(old, next *Entity) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if next.Kind != EntityVolume || !ok || !p.hasRules() {
		return nil
	}
	// The other volumes are unchanged, so their violations are not new.
	others := func(pool string) usage {
		all := usageIn(tx.Txn, p.Name, pool)
		if old == nil || pool != "" && pool != old.Pool {
			return all
		}
		return all.with(old, -1)
	}
	had, has := inventory{others: others}, inventory{others: others, volumes: []*Entity{next}}
	if old != nil {
		had.volumes = []*Entity{old}
	}
	return tx.permit(p, had, p, has)
}

// checkOwner rejects a new network or volume if the project lacks the corresponding feature, or if a limit is reached.
func (tx *readTx) checkOwner(e *Entity) error {
	p, ok := projectOf(tx.Txn, e.Project)
	if !ok {
		return api.Errorf(api.NotFound, "Project not found")
	}
	feature := ProjectFeatureVolumes
	if e.Kind == EntityNetwork {
		feature = ProjectFeatureNetworks
	}
	if tx.has(featureProjectRules) && p.Name != api.DefaultProject && !p.Enabled(feature) {
		return api.Errorf(api.Conflict, "Project %q does not have its own %ss", p.Name, e.kindName()).
			WithHint("%s was disabled concurrently; repeat the command to create it in project %q", feature, api.DefaultProject)
	}
	if e.Kind == EntityNetwork {
		return tx.permitNetwork(p.Name)
	}
	return nil
}

// permitImage checks an additional image against its project's rules.
func (tx *readTx) permitImage(next *Image) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if !ok || !p.hasRules() {
		return nil
	}
	now := func(pool string) usage { return usageIn(tx.Txn, p.Name, pool) }
	return tx.permit(p, inventory{others: now}, p, inventory{others: func(pool string) usage {
		if pool != "" {
			return now(pool)
		}
		return now(pool).withImage(next, +1)
	}})
}

// ImageQuotaLeft returns how many more bytes of images a project's disk limit allows.
func (v *View) ImageQuotaLeft(project string) int64 {
	p, ok := v.Project(project)
	if !ok {
		return largest
	}
	limit, err := api.ParseSize(p.Config[limitDisk])
	if err != nil {
		return largest // there is no limit
	}
	return max(0, limit-usageIn(v.txn, project, "").size.bytes())
}

// permitNetwork checks an additional network against its project's rules.
func (tx *readTx) permitNetwork(project string) error {
	p, ok := projectOf(tx.Txn, project)
	if !ok || !p.hasRules() {
		return nil
	}
	n := int64(len(entitiesIn(tx.Txn, EntityNetwork, project)))
	return tx.permit(p, inventory{networks: n}, p, inventory{networks: n + 1})
}

// permitProfile checks a new (old is nil) or changed profile against its project's rules.
func (tx *readTx) permitProfile(old, next *Profile) error {
	if err := tx.checkNICACLs(old, next); err != nil {
		return err
	}
	p, ok := projectOf(tx.Txn, next.Project)
	if !ok || !p.hasRules() {
		return nil
	}
	var had []*Profile
	var attached []string
	if old != nil {
		had = []*Profile{old}
		attached = tx.foreignNetworks(p.Name, old.Devices)
	}
	if err := tx.permit(p, inventory{profiles: had}, p, inventory{profiles: []*Profile{next}}); err != nil {
		return err
	}
	return tx.permitAttachments(p.Name, attached, tx.foreignNetworks(p.Name, next.Devices))
}

// permitRules checks a project's existing resources against new rules.
func (tx *readTx) permitRules(old, next *Project) error {
	if !next.hasRules() {
		return nil
	}
	has := inventory{
		volumes:   entitiesIn(tx.Txn, EntityVolume, next.Name),
		networks:  int64(len(entitiesIn(tx.Txn, EntityNetwork, next.Name))),
		profiles:  profilesIn(tx.Txn, next.Name),
		instances: tx.instancesForRules(next.Name),
		others: func(pool string) usage {
			all := usageIn(tx.Txn, next.Name, pool) // images are on no pool
			return usage{
				images: all.images, size: all.snapshotSize.plus(all.imageSize.bytes(), 1), imageSize: all.imageSize,
				snapshotSize: all.snapshotSize,
			}.
				withReplica(all.replicaSize.bytes(), 1)
		},
	}
	return tx.permit(old, has, next, has)
}

// hasRules reports whether anything is limited or restricted in the project.
func (p *Project) hasRules() bool {
	return p.restricted() || slices.ContainsFunc(slices.Sorted(maps.Keys(p.Config)), func(key string) bool {
		return strings.HasPrefix(key, "limits.")
	})
}

// violations returns the violations of the project's rules by an inventory, in a deterministic order.
func (p *Project) violations(h inventory) []violation {
	out := p.networkViolations(h.networks)
	for _, key := range slices.Sorted(maps.Keys(p.Config)) {
		out = append(append(out, p.countViolations(key, h)...), p.instanceViolations(key, h)...)
		pool, isPool := strings.CutPrefix(key, limitPool)
		switch {
		case key == limitDisk:
			pool = "" // all
		case !isPool || pool == "":
			continue
		}
		if limit, err := api.ParseSize(p.Config[key]); err == nil {
			out = append(out, p.diskViolations(key, limit, h, pool)...)
		}
	}
	if !p.restricted() {
		return out
	}
	for _, v := range h.volumes {
		if !v.Deleting && !p.allowsPool(v.Pool) {
			out = append(out, p.forbids("restricted.storage-pools.access", "volume "+v.ID, noPool(v.Pool)))
		}
	}
	for _, profile := range h.profiles {
		out = append(out, p.deviceViolations("profile", profile)...)
	}
	for _, i := range h.instances {
		if !i.deleting {
			out = append(out, p.deviceViolations("instance", i.Profile)...)
		}
	}
	if !p.Enabled(ProjectFeatureProfiles) {
		err := api.Errorf(api.BadRequest, "Projects without their own profiles cannot be restricted").
			WithHint("the restrictions would not apply to the profiles of project %q; set features.profiles=true", api.DefaultProject)
		out = append(out, violation{what: ProjectFeatureProfiles, err: err, ruleErr: err})
	}
	return out
}

func (p *Project) networkViolations(n int64) []violation {
	limit, err := strconv.ParseInt(p.Config[limitNetworks], 10, 64)
	if err != nil || n <= limit {
		return nil
	}
	return []violation{{
		what: limitNetworks, over: n - limit,
		err:     api.Errorf(api.ProjectLimit, "Reached maximum number of networks in project %q", p.Name),
		ruleErr: api.Errorf(api.ProjectLimit, "%q is too low: there currently are %d networks in project %q", limitNetworks, n, p.Name),
	}}
}

// diskViolations checks volumes and root disks against a limit on their total size. One without a size could grow
// without bounds, so none may be added.
func (p *Project) diskViolations(key string, limit int64, h inventory, pool string) []violation {
	var out []violation
	used := h.usage(pool)
	total := used.size.bytes()
	if total > limit {
		out = append(out, violation{
			what: key, over: total - limit,
			err: api.Errorf(api.ProjectLimit, "Reached maximum aggregate value %q for %q in project %q", p.Config[key], key, p.Name).
				WithHint("%s", freeHint(p.Name, used)),
			ruleErr: api.Errorf(api.ProjectLimit, "%q is too low: the %s in project %q use %s in total",
				key, used.subject(), p.Name, textfmt.TruncatedSize(total)).
				WithHint("%s", freeHint(p.Name, used)),
		})
	}
	for _, v := range h.volumes {
		if _, ok := v.volumeSize(); !ok && !v.Deleting && (pool == "" || v.Pool == pool) {
			err := api.Errorf(api.ProjectLimit, "Custom volume %q in project %q has no %q config set", v.Name, p.Name, "size").
				WithHint("%s limits the sizes of volumes, so each needs one: size=10GiB, for example", key)
			out = append(out, violation{what: key + " " + v.ID, err: err, ruleErr: err})
		}
	}
	return append(out, p.rootViolations(key, h, pool)...)
}

// freeHint says how to get below a limit. A volume that is being deleted counts until its member has removed it.
func freeHint(project string, used usage) string {
	if deletingSize := used.deletingSize.bytes(); deletingSize > 0 {
		return fmt.Sprintf("%s of %s are being deleted, which completes when their members are online",
			textfmt.TruncatedSize(deletingSize), textfmt.TruncatedSize(used.size.bytes()))
	}
	return fmt.Sprintf("incus project info %s shows the usage; reduce it, or ask an administrator to raise the limit",
		project)
}

// volumeSize returns the configured size of a volume, in bytes; false if it has none. While a resize is pending, the
// larger size counts: if the space were freed early and the resize failed, two volumes would use it.
func (e *Entity) volumeSize() (int64, bool) {
	size, ok := parseSize(e.Config["size"])
	if e.PendingChange == nil {
		return size, ok
	}
	former, _ := parseSize(e.PendingChange.Config["size"])
	return max(size, former), ok
}

// parseSize reads the size of a volume. A size of 0 means that the volume is unlimited, as if it had no size. Earlier
// versions allowed spaces in it.
func parseSize(text string) (int64, bool) {
	size, err := api.ParseSize(strings.Join(strings.Fields(text), ""))
	return size, err == nil && size > 0
}

// ProjectUse returns how much a project uses of a resource. For "disk" and "disk.POOL" these are the bytes that the
// project's volumes and root disks were given, for "cpu", "memory" and "processes" the sums of its instances' limits. For
// unknown resources it returns 0.
func (v *View) ProjectUse(project, resource string) int64 {
	if pool, ok := strings.CutPrefix(resource, "disk."); ok && pool != "" {
		return usageIn(v.txn, project, pool).size.bytes()
	}
	u := usageIn(v.txn, project, "")
	switch resource {
	case "disk":
		return u.size.bytes()
	case "networks":
		return int64(len(entitiesIn(v.txn, EntityNetwork, project)))
	case "instances", "containers": // there are no others
		return int64(u.instances)
	case "cpu":
		return u.cpus.bytes()
	case "memory":
		return u.memory.bytes()
	case "processes":
		return u.processes.bytes()
	}
	return 0
}
