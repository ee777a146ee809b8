package state

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
)

// The configuration of a project promises limits ("limits.*") and restrictions ("restricted.*"). The command that
// makes a change also checks whether the change keeps them, because two requests meet only there. One rule holds for
// all limits and restrictions: a change is refused for what it breaks itself, and never for what was broken before.
// So data from before a rule can still be edited, and a limit that is exceeded can be approached again step by step.

const (
	limitDisk     = "limits.disk"
	limitPool     = limitDisk + ".pool." // and the name of the pool
	limitNetworks = "limits.networks"
)

// A holding is what a project has, as far as a change concerns it.
type holding struct {
	volumes []*Entity
	// others returns the usage of further volumes and instances and of images, which are not judged one by one: on a pool
	// or, if that is empty, on all pools. It may be nil.
	others    func(pool string) usage
	networks  int64
	profiles  []*Profile
	instances []*expandedInstance
}

// usage returns the usage of everything on a pool or, if that is empty, on all pools.
func (h holding) usage(pool string) usage {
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
			u = u.withInstance(&i.allotment, +1)
		}
	}
	return u
}

// A breach is one way in which a project's rules are broken.
type breach struct {
	// what identifies the breach: it names the rule and the object that breaks it.
	what string
	// over says by how much a limit is exceeded; 0 for restrictions.
	over int64
	// err refuses a change that would break the rule. late refuses a new rule that existing objects break.
	err, late *api.Error
	// since is the command version that introduced the rule; 0 for the first rules.
	since int
}

// permit refuses a change that breaks a rule which was not broken before, or breaks it by more. had is what the
// project had before the change, and old are its rules then; has and next are those after the change. The change is
// one of the rules, of what the project has, or of both.
func (tx *transaction) permit(old *Project, had holding, next *Project, has holding) error {
	broken := next.breaches(has)
	if len(broken) == 0 || !tx.knows(2) {
		return nil
	}
	before := map[string]int64{}
	for _, b := range old.breaches(had) {
		before[b.what] = b.over
	}
	for _, b := range broken {
		over, known := before[b.what]
		switch {
		case known && b.over <= over, !tx.knows(b.since):
		case old != next:
			return b.late
		default:
			return b.err
		}
	}
	return nil
}

// permitVolume decides about a volume that is made (old is nil) or changed. It allows all other entities.
func (tx *transaction) permitVolume(old, next *Entity) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if next.Kind != EntityVolume || !ok || !p.hasRules() {
		return nil
	}
	// The others stay as they are, so what they break was broken before.
	others := func(pool string) usage {
		all := usageIn(tx.Txn, p.Name, pool)
		if old == nil || pool != "" && pool != old.Pool {
			return all
		}
		return all.with(old, -1)
	}
	had, has := holding{others: others}, holding{others: others, volumes: []*Entity{next}}
	if old != nil {
		had.volumes = []*Entity{old}
	}
	return tx.permit(p, had, p, has)
}

// checkOwner refuses a new network or volume if the project has none of its own any more, or if a limit does not
// allow another one.
func (tx *transaction) checkOwner(e *Entity) error {
	p, ok := projectOf(tx.Txn, e.Project)
	if !ok {
		return api.Errorf(api.NotFound, "Project not found")
	}
	feature := FeatureVolumes
	if e.Kind == EntityNetwork {
		feature = FeatureNetworks
	}
	if tx.knows(2) && p.Name != api.DefaultProject && !p.Enabled(feature) {
		return api.Errorf(api.Conflict, "The project %q has no %ss of its own", p.Name, e.words()).
			WithHint("%s was switched off meanwhile; the same command again makes it in project %q", feature, api.DefaultProject)
	}
	if e.Kind == EntityNetwork {
		return tx.permitNetwork(p.Name)
	}
	return nil
}

// permitImage decides about one more image in a project.
func (tx *transaction) permitImage(next *Image) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if !ok || !p.hasRules() {
		return nil
	}
	now := func(pool string) usage { return usageIn(tx.Txn, p.Name, pool) }
	return tx.permit(p, holding{others: now}, p, holding{others: func(pool string) usage {
		if pool != "" {
			return now(pool)
		}
		return now(pool).withImage(next, +1)
	}})
}

// ImageRoom returns how many more bytes of images a project may have by its limit on disk space.
func (v *View) ImageRoom(project string) int64 {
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

// permitNetwork decides about one more network in a project.
func (tx *transaction) permitNetwork(project string) error {
	p, ok := projectOf(tx.Txn, project)
	if !ok || !p.hasRules() {
		return nil
	}
	n := int64(len(entitiesIn(tx.Txn, EntityNetwork, project)))
	return tx.permit(p, holding{networks: n}, p, holding{networks: n + 1})
}

// permitProfile decides about a profile that is made (old is nil) or changed.
func (tx *transaction) permitProfile(old, next *Profile) error {
	p, ok := projectOf(tx.Txn, next.Project)
	if !ok || !p.hasRules() {
		return nil
	}
	var had []*Profile
	if old != nil {
		had = []*Profile{old}
	}
	return tx.permit(p, holding{profiles: had}, p, holding{profiles: []*Profile{next}})
}

// permitRules decides about new rules for what a project has already.
func (tx *transaction) permitRules(old, next *Project) error {
	if !next.hasRules() {
		return nil
	}
	has := holding{
		volumes:   entitiesIn(tx.Txn, EntityVolume, next.Name),
		networks:  int64(len(entitiesIn(tx.Txn, EntityNetwork, next.Name))),
		profiles:  profilesIn(tx.Txn, next.Name),
		instances: tx.instancesForRules(next.Name),
		others: func(pool string) usage {
			if pool != "" {
				return usage{}
			}
			all := usageIn(tx.Txn, next.Name, "")
			return usage{images: all.images, size: all.imageSize, imageSize: all.imageSize}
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

// breaches returns the ways in which a holding breaks the project's rules, always in the same order.
func (p *Project) breaches(h holding) []breach {
	out := p.networkBreaches(h.networks)
	for _, key := range slices.Sorted(maps.Keys(p.Config)) {
		out = append(append(out, p.countBreaches(key, h)...), p.instanceBreaches(key, h)...)
		pool, isPool := strings.CutPrefix(key, limitPool)
		switch {
		case key == limitDisk:
			pool = "" // all
		case !isPool || pool == "":
			continue
		}
		if limit, err := api.ParseSize(p.Config[key]); err == nil {
			out = append(out, p.diskBreaches(key, limit, h, pool)...)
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
		out = append(out, p.deviceBreaches("profile", profile)...)
	}
	for _, i := range h.instances {
		if !i.deleting {
			out = append(out, p.deviceBreaches("instance", i.Profile)...)
		}
	}
	if !p.Enabled(FeatureProfiles) {
		err := api.Errorf(api.BadRequest, "Projects without their own profiles cannot be restricted").
			WithHint("the profiles of project %q would not keep to the restrictions: set features.profiles=true", api.DefaultProject)
		out = append(out, breach{what: FeatureProfiles, err: err, late: err})
	}
	return out
}

func (p *Project) networkBreaches(n int64) []breach {
	limit, err := strconv.ParseInt(p.Config[limitNetworks], 10, 64)
	if err != nil || n <= limit {
		return nil
	}
	return []breach{{
		what: limitNetworks, over: n - limit,
		err:  api.Errorf(api.ProjectLimit, "Reached maximum number of networks in project %q", p.Name),
		late: api.Errorf(api.ProjectLimit, "%q is too low: there currently are %d networks in project %q", limitNetworks, n, p.Name),
	}}
}

// diskBreaches judges volumes and root disks by a limit on the sum of their sizes. One without a size could grow without
// bounds, so none may be added.
func (p *Project) diskBreaches(key string, limit int64, h holding, pool string) []breach {
	var out []breach
	used := h.usage(pool)
	total := used.size.bytes()
	if total > limit {
		out = append(out, breach{
			what: key, over: total - limit,
			err: api.Errorf(api.ProjectLimit, "Reached maximum aggregate value %q for %q in project %q", p.Config[key], key, p.Name).
				WithHint("%s", freeHint(p.Name, used)),
			late: api.Errorf(api.ProjectLimit, "%q is too low: the %s in project %q have %s together", key, used.words(), p.Name, sizeText(total)).
				WithHint("%s", freeHint(p.Name, used)),
		})
	}
	for _, v := range h.volumes {
		if _, ok := v.volumeSize(); !ok && !v.Deleting && (pool == "" || v.Pool == pool) {
			err := api.Errorf(api.ProjectLimit, "Custom volume %q in project %q has no %q config set", v.Name, p.Name, "size").
				WithHint("%s limits the sizes of volumes, so each needs one: size=10GiB, for example", key)
			out = append(out, breach{what: key + " " + v.ID, err: err, late: err})
		}
	}
	return append(out, p.rootBreaches(key, h, pool)...)
}

// freeHint says how to get below a limit. A volume that is being deleted counts until its member has removed it.
func freeHint(project string, used usage) string {
	if going := used.going.bytes(); going > 0 {
		return fmt.Sprintf("%s of %s are being deleted, which ends when the members that have them are back", sizeText(going), sizeText(used.size.bytes()))
	}
	return fmt.Sprintf("incus project info %s shows what is used; remove or shrink something, or let an administrator raise the limit", project)
}

// volumeSize returns the size that a volume was given, in bytes; false if it has none. While its member still has to
// change the size, the larger one counts. If space became free too early and the change failed, two volumes would use
// it.
func (e *Entity) volumeSize() (int64, bool) {
	size, ok := parseSize(e.Config["size"])
	if e.Trial == nil {
		return size, ok
	}
	former, _ := parseSize(e.Trial.Config["size"])
	return max(size, former), ok
}

// parseSize reads the size of a volume. A size of 0 means that the volume has no bounds, as if it had no size. Former
// versions allowed blanks in it.
func parseSize(text string) (int64, bool) {
	size, err := api.ParseSize(strings.Join(strings.Fields(text), ""))
	return size, err == nil && size > 0
}

// sizeText writes a size for people, as "incus project info" does. It calculates with whole numbers only, so that all
// members write the same text.
func sizeText(n int64) string {
	for i, unit := range []string{"PiB", "TiB", "GiB", "MiB", "KiB"} {
		if one := int64(1) << (50 - 10*i); n >= one {
			return fmt.Sprintf("%d.%02d%s", n/one, n%one*100/one, unit)
		}
	}
	return fmt.Sprintf("%dB", n)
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
