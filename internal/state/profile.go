package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Profile is the row of a profile. The profile "default" of each project exists without a row, as View.Profile shows
// it, until it is changed.
type Profile struct {
	Project     string                       `json:"project"`
	Name        string                       `json:"name"`
	Description string                       `json:"description,omitempty"`
	Config      map[string]string            `json:"config,omitempty"`
	Devices     map[string]map[string]string `json:"devices,omitempty"`
}

const (
	KindProfileCreate = "profile.create"
	KindProfileUpdate = "profile.update"
	KindProfileRename = "profile.rename"
	KindProfileDelete = "profile.delete"
)

var profileCommands = []command{
	declare(KindProfileCreate, applyProfileCreate,
		requireCreate(func(b *ProfileCreate) (project, feature string) { return b.Profile.Project, ProjectFeatureProfiles })),
	declare(KindProfileUpdate, applyProfileUpdate,
		requireProject(func(_ *readTx, b *ProfileUpdate) string { return b.Profile.Project })),
	declare(KindProfileRename, applyProfileRename,
		requireProject(func(_ *readTx, b *ProfileRename) string { return b.Project })),
	declare(KindProfileDelete, applyProfileDelete,
		requireProject(func(_ *readTx, b *ProfileDelete) string { return b.Project })),
}

// ProfileCreate is the body of "profile.create".
type ProfileCreate struct {
	Profile Profile `json:"profile"`
}

// ProfileUpdate is the body of "profile.update".
type ProfileUpdate struct {
	Profile Profile `json:"profile"`
	// Expect is Profile.Hash as the proposer saw it. The command is rejected with PreconditionFail if that has
	// changed.
	Expect string `json:"expect"`
}

// ProfileRename is the body of "profile.rename".
type ProfileRename struct {
	Project string `json:"project"`
	Name    string `json:"name"`
	NewName string `json:"new_name"`
}

// ProfileDelete is the body of "profile.delete".
type ProfileDelete struct {
	Project string `json:"project"`
	Name    string `json:"name"`
}

// profileTable holds the profiles that were created or changed.
var profileTable = &table[Profile]{
	name:  "profile",
	topic: topicEntities,
	indexes: []index[Profile]{
		{name: primary, key: func(p *Profile) string { return profileKey(p.Project, p.Name) }},
		{name: "use", keys: (*Profile).uses}, // by the pools, networks and volumes that the devices name
	},
	limit:   MaxProfiles,
	charges: perRow("profiles", MaxProfiles, func(p *Profile) string { return p.Project }),
	project: custom[Profile]("checkEmpty", "moveProfiles", "dropProfiles"),
}

func profileKey(project, name string) string { return project + separator + name }

// Hash is a SHA-256 of what "profile.update" writes, in hex.
func (p *Profile) Hash() string {
	devices := collect.MapValues(p.Devices, WithoutEmpty)
	return hashOf(p.Description, WithoutEmpty(p.Config), devices)
}

// url returns the profile's URL in the API.
func (p *Profile) url() string { return api.InProject(source("/1.0/profiles", p.Name), p.Project) }

// Profile returns the profile of that name in exactly that project.
func (v *View) Profile(project, name string) (*Profile, bool) {
	return findProfile(v.txn, project, name)
}

// Profiles returns all profiles, by project and name.
func (v *View) Profiles() []*Profile {
	all := profileTable.list(v.txn, primary)
	for _, project := range v.Projects() {
		if !project.Enabled(ProjectFeatureProfiles) {
			continue
		}
		if _, ok := profileTable.get(v.txn, primary, profileKey(project.Name, api.DefaultProfile)); !ok {
			all = append(all, builtInProfile(project.Name))
		}
	}
	slices.SortFunc(all, func(a, b *Profile) int {
		return cmp.Or(strings.Compare(a.Project, b.Project), strings.Compare(a.Name, b.Name))
	})
	return all
}

// ProfilesIn returns the profiles of exactly that project, by name.
func (v *View) ProfilesIn(project string) []*Profile {
	all := profilesIn(v.txn, project)
	slices.SortFunc(all, func(a, b *Profile) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// findProfile returns the row of a profile, or the default profile of a project that has its own profiles.
func findProfile(txn *memdb.Txn, project, name string) (*Profile, bool) {
	if p, ok := profileTable.get(txn, primary, profileKey(project, name)); ok {
		return p, true
	}
	owner, ok := projectOf(txn, project)
	if name != api.DefaultProfile || !ok || !owner.Enabled(ProjectFeatureProfiles) {
		return nil, false
	}
	return builtInProfile(project), true
}

// builtInProfile returns the profile "default" of a project as it is before it is changed.
func builtInProfile(project string) *Profile {
	p := &Profile{Project: project, Name: api.DefaultProfile, Description: "Default Incus profile"}
	if project != api.DefaultProject {
		p.Description += " for project " + project
	}
	return p
}

// profilesIn returns the profiles of a project, by name. The profile "default" comes last if it has no row.
func profilesIn(txn *memdb.Txn, project string) []*Profile {
	rows := profileRowsIn(txn, project)
	def, ok := findProfile(txn, project, api.DefaultProfile)
	if ok && !slices.ContainsFunc(rows, func(p *Profile) bool { return p.Name == def.Name }) {
		rows = append(rows, def)
	}
	return rows
}

// profileRowsIn returns the profiles of a project that were created or changed, by name.
func profileRowsIn(txn *memdb.Txn, project string) []*Profile {
	return profileTable.withPrefix(txn, primary, profileKey(project, ""))
}

// dropProfiles deletes the remaining profiles of a project that is deleted, or that has no profiles of its own any
// more.
func (tx *transaction) dropProfiles(project string) {
	tx.editProjectProfiles(project, func(lists map[string][]string) { delete(lists, project) })
	for _, p := range profileRowsIn(tx.Txn, project) {
		profileTable.drop(tx, p)
	}
}

// moveProfiles moves the profiles of a project to the project's new name.
func (tx *transaction) moveProfiles(project, name string) {
	tx.editProjectProfiles(project, func(lists map[string][]string) {
		lists[name] = lists[project]
		delete(lists, project)
	})
	for _, p := range profileRowsIn(tx.Txn, project) {
		profileTable.drop(tx, p)
		next := *p
		next.Project = name
		if p.Description == builtInProfile(project).Description {
			next.Description = builtInProfile(name).Description
		}
		profileTable.put(tx, &next)
	}
}

func applyProfileCreate(tx *transaction, b *ProfileCreate) (any, error) {
	p := b.Profile
	if err := tx.checkProjectAccess(p.Project); err != nil {
		return nil, err
	}
	if err := api.ValidateName(p.Name); err != nil {
		return nil, api.Errorf(api.NameInvalid, "Invalid profile name: %v", err)
	}
	owner, ok := projectOf(tx.Txn, p.Project)
	switch {
	case !ok:
		return nil, api.Errorf(api.NotFound, "Project not found")
	case !owner.Enabled(ProjectFeatureProfiles):
		return nil, badRequest("Project %q has features.profiles disabled", p.Project)
	case profileTable.isFull(tx.counts):
		return nil, tx.addHint(api.Errorf(api.TooMany, "There are %d profiles, which is the limit", MaxProfiles),
			"delete unused ones: incus profile delete PROFILE")
	}
	if _, exists := findProfile(tx.Txn, p.Project, p.Name); exists {
		return nil, stepError(api.Conflict, "Error inserting %q into database: The profile already exists", p.Name)
	}
	if err := tx.checkProfile(&p); err != nil {
		return nil, err
	}
	if err := tx.permitProfile(nil, &p); err != nil {
		return nil, err
	}
	profileTable.put(tx, &p)
	tx.refreshAllocations(&p)
	tx.emitProfile(&p, "created", nil)
	return nil, nil
}

func applyProfileUpdate(tx *transaction, b *ProfileUpdate) (any, error) {
	p := b.Profile
	if err := tx.checkProjectAccess(p.Project); err != nil {
		return nil, err
	}
	old, ok := findProfile(tx.Txn, p.Project, p.Name)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Failed to retrieve profile %q: Profile not found", p.Name)
	}
	if b.Expect != old.Hash() {
		return nil, refuse(api.PreconditionFail)
	}
	if err := tx.checkProfile(&p); err != nil {
		return nil, err
	}
	if err := tx.checkProfileProxies(old, &p); err != nil {
		return nil, err
	}
	if err := tx.permitProfile(old, &p); err != nil {
		return nil, err
	}
	if err := tx.putProfile(&p); err != nil {
		return nil, err
	}
	tx.emitProfile(&p, "updated", nil)
	return nil, nil
}

func applyProfileRename(tx *transaction, b *ProfileRename) (any, error) {
	p, err := tx.customProfile(b.Project, b.Name, "renamed")
	if err == nil {
		err = tx.checkProfileNotMoving(p)
	}
	if err != nil {
		return nil, err
	}
	if err := api.ValidateName(b.NewName); err != nil {
		return nil, api.Errorf(api.NameInvalid, "Invalid profile name: %v", err)
	}
	if _, taken := findProfile(tx.Txn, b.Project, b.NewName); taken {
		return nil, api.Errorf(api.Conflict, tx.reworded("Name %q already in use", "Profile %q already exists"), b.NewName)
	}
	users := instancesByProfile(tx.Txn, p)
	profileTable.drop(tx, p)
	next := *p
	next.Name = b.NewName
	profileTable.put(tx, &next)
	for _, i := range users {
		i = i.Clone()
		i.Profiles[slices.Index(i.Profiles, b.Name)] = b.NewName
		instanceTable.put(tx, i)
	}
	tx.refreshAllocations(&next)
	tx.renameForSnapshots(p, b.NewName)
	tx.renameForLosses(p, b.NewName)
	tx.renameForImages(p, b.NewName)
	tx.replaceInProjectProfiles(p, b.NewName)
	tx.emitProfile(&next, "renamed", map[string]any{"old_name": b.Name})
	return nil, nil
}

// renameForImages renames a profile in the default profile lists of images.
func (tx *transaction) renameForImages(p *Profile, name string) {
	for _, i := range imageTable.list(tx.Txn, primary) {
		n := slices.Index(i.Profiles, p.Name)
		if n < 0 || ownerOf(tx.Txn, i.Project, ProjectFeatureProfiles) != p.Project {
			continue
		}
		next := *i
		next.Profiles = slices.Clone(i.Profiles)
		next.Profiles[n] = name
		imageTable.put(tx, &next)
	}
}

func applyProfileDelete(tx *transaction, b *ProfileDelete) (any, error) {
	p, err := tx.customProfile(b.Project, b.Name, "deleted")
	if err == nil {
		err = tx.checkProfileNotMoving(p)
	}
	if err != nil {
		return nil, err
	}
	if users := instancesWith(tx.Txn, p); len(users) > 0 {
		err := api.Errorf(api.InUse, "Profile is currently in use")
		if !tx.mayDisclose("") { // the instances may be in other projects
			return nil, err.WithHint("incus profile show %s lists the instances that use it, in the projects that you can access", b.Name)
		}
		return nil, err.WithHint("it is used by %s; take it from each: incus profile remove INSTANCE PROFILE", strings.Join(users, ", "))
	}
	profileTable.drop(tx, p)
	tx.refreshAllocations(p)
	tx.replaceInProjectProfiles(p)
	tx.emitProfile(p, "deleted", nil)
	return nil, nil
}

// customProfile returns a user-created profile. verb names the operation, for the error message.
func (tx *readTx) customProfile(project, name, verb string) (*Profile, error) {
	if err := tx.checkProjectAccess(project); err != nil {
		return nil, err
	}
	if name == api.DefaultProfile {
		return nil, api.Errorf(api.BadRequest, `The "default" profile cannot be %s`, verb).WithCode(403)
	}
	p, ok := profileTable.get(tx.Txn, primary, profileKey(project, name))
	if !ok && verb == "renamed" && tx.has(featureIncusMessages) {
		return nil, api.Errorf(api.NotFound, "Profile %q doesn't exist", name)
	}
	if !ok {
		return nil, api.Errorf(api.NotFound, "Profile not found")
	}
	return p, nil
}

func (tx *transaction) emitProfile(p *Profile, what string, context map[string]any) {
	tx.add(Event{Action: "profile-" + what, Source: p.url(), Project: p.Project, Context: context})
}

// checkProfile checks sizes, and that the pools and networks in the devices exist. Only here is it ordered with their
// deletion.
func (tx *readTx) checkProfile(p *Profile) error {
	if err := checkEntityConfig(p.Description, p.Config); err != nil {
		return err
	}
	if n := len(p.Devices); n > MaxDevices {
		return api.Errorf(api.TooLarge, "The profile has %d devices, the limit is %d", n, MaxDevices)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Devices)) {
		device := p.Devices[name]
		if err := api.ValidateName(name); err != nil {
			return badRequest("Invalid device name %q: %v", name, err)
		}
		if err := checkConfig(device); err != nil {
			return err
		}
		if pool := device["pool"]; device["type"] == "disk" && pool != "" {
			if _, ok := entityTable.get(tx.Txn, "name", sortKey(EntityPool, "", "", pool)); !ok {
				return badRequest("Device validation failed for %q: The storage pool %q doesn't exist", name, pool)
			}
		}
		if network := device["network"]; device["type"] == "nic" && network != "" {
			owner := ownerOf(tx.Txn, p.Project, ProjectFeatureNetworks)
			if _, ok := entityTable.get(tx.Txn, "name", sortKey(EntityNetwork, owner, "", network)); !ok {
				notFound := tx.reworded("The network %q doesn't exist", "Network not found: %s")
				return badRequest("Device validation failed for %q: "+notFound, name, network)
			}
		}
	}
	return nil
}
