package state

import (
	"maps"
	"strings"
	"testing"

	"incusd/api"
)

// A tenant is the project "shop" with rules. The cluster has the pools "local" and "gold" and the networks "br1" and
// "br2".
type tenant struct{ *world }

func newTenant(t testing.TB, rules map[string]string) tenant {
	w := tenant{newCluster(t)}
	for _, name := range []string{"local", "gold"} {
		w.must(KindEntityCreate, EntityCreate{ID: name, Kind: EntityPool, Name: name, Type: "dir", MemberID: "id1"})
	}
	for _, name := range []string{"br1", "br2"} {
		w.must(KindEntityCreate, EntityCreate{ID: name, Kind: EntityNetwork, Project: "default", Name: name, Type: "bridge", MemberID: "id1"})
	}
	config := map[string]string{ProjectFeatureProfiles: "true", ProjectFeatureVolumes: "true"}
	maps.Copy(config, rules)
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "shop", Config: config}})
	return w
}

func volume(pool, name, size string) EntityCreate {
	v := EntityCreate{ID: name, Kind: EntityVolume, Project: "shop", Pool: pool, Name: name, Type: "filesystem", MemberID: "id1"}
	if size != "" {
		v.Config = map[string]string{"size": size}
	}
	return v
}

// set returns a change of the project's keys. The value "" unsets a key.
func (w tenant) set(rules map[string]string) ProjectUpdate {
	row, _ := w.s.View().Project("shop")
	next := *row
	next.Config = maps.Clone(row.Config)
	maps.Copy(next.Config, rules)
	next.Config = WithoutEmpty(next.Config)
	return ProjectUpdate{Project: next, Expect: row.Hash()}
}

func (w tenant) resize(id, size string) EntityUpdate {
	e, _ := w.s.View().Entity(id)
	return EntityUpdate{ID: id, Expect: e.Hash(), Config: WithoutEmpty(map[string]string{"size": size})}
}

// done reports that the members have made what the volumes are to be.
func (w tenant) done(volumes ...string) {
	w.t.Helper()
	for _, id := range volumes {
		e, _ := w.s.View().Entity(id)
		w.made(id, "id1", e.Revision)
	}
}

func TestDiskLimitHoldsForEveryKindOfChange(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitDisk: "100MiB"})
	const full = `Reached maximum aggregate value "100MiB" for "limits.disk" in project "shop"`
	w.says(api.ProjectLimit, full, KindEntityCreate, volume("local", "big", "1TiB"))
	w.says(api.ProjectLimit, `Custom volume "any" in project "shop" has no "size" config set`, KindEntityCreate, volume("local", "any", ""))
	w.refused(api.ProjectLimit, KindEntityCreate, volume("local", "any", "0")) // 0 means that the volume has no bounds, too
	w.must(KindEntityCreate, volume("local", "a", "60MiB"))
	w.says(api.ProjectLimit, full, KindEntityCreate, volume("gold", "b", "41MiB"))
	w.must(KindEntityCreate, volume("gold", "b", "40MiB"))
	w.says(api.ProjectLimit, full, KindEntityUpdate, w.resize("a", "62914561"))
	w.says(api.ProjectLimit, `Custom volume "a" in project "shop" has no "size" config set`, KindEntityUpdate, w.resize("a", ""))
	w.done("a", "b")
	w.must(KindEntityUpdate, w.resize("a", "10MiB"))
	w.says(api.ProjectLimit, full, KindEntityCreate, volume("local", "c", "1MiB")) // the member may not be able to shrink the volume
	w.done("a")
	w.says(api.ProjectLimit, `"limits.disk" is too low: the volumes in project "shop" use 50.00MiB in total`,
		KindProjectUpdate, w.set(map[string]string{limitDisk: "49MiB"}))
	w.must(KindProjectUpdate, w.set(map[string]string{limitDisk: "50MiB"}))
	w.refused(api.ProjectLimit, KindProjectUpdate, w.set(map[string]string{limitPool + "gold": "0"}))
	w.must(KindProjectUpdate, w.set(map[string]string{limitDisk: "", limitPool + "gold": "40MiB"}))
	w.says(api.ProjectLimit, `Reached maximum aggregate value "40MiB" for "limits.disk.pool.gold" in project "shop"`,
		KindEntityCreate, volume("gold", "c", "1"))
	w.must(KindEntityCreate, volume("local", "c", "7EiB"))
	w.must(KindEntityCreate, volume("local", "d", "7EiB")) // the sum does not fit into 64 bits
	w.refused(api.ProjectLimit, KindProjectUpdate, w.set(map[string]string{limitDisk: "7EiB"}))
	if all, gold := w.s.View().ProjectUse("shop", "disk"), w.s.View().ProjectUse("shop", "disk.gold"); all != 1<<63-1 || gold != 40<<20 {
		t.Errorf("it uses %d, on gold %d", all, gold)
	}
}

func TestVolumeThatIsBeingDeletedCountsUntilItIsGone(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitDisk: "100MiB"})
	w.must(KindEntityCreate, volume("local", "a", "60MiB"))
	w.must(KindEntityDelete, EntityDelete{ID: "a"})
	if err := w.refused(api.ProjectLimit, KindEntityCreate, volume("local", "b", "60MiB")); !strings.Contains(err.Hint, "60.00MiB of 120.00MiB are being deleted") {
		t.Errorf("hint: %s", err.Hint)
	}
	w.must(KindEntityReport, EntityReport{ID: "a", MemberID: "id1", Revision: 2, Status: EntityPending, Gone: true})
	w.must(KindEntityCreate, volume("local", "b", "60MiB"))
}

// Data from before a rule can be edited, as long as the change breaks the rule no further.
func TestExistingViolationsDoNotBlockChanges(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	w.must(KindEntityCreate, volume("local", "old", ""))
	w.must(KindEntityCreate, volume("gold", "big", "10GiB"))
	devices := map[string]map[string]string{"host": {"type": "disk", "source": "/", "path": "/host"}}
	p := Profile{Project: "shop", Name: "p", Config: map[string]string{"security.privileged": "true"}, Devices: devices}
	w.must(KindProfileCreate, ProfileCreate{Profile: p})
	w.before("shop", map[string]string{limitDisk: "1GiB", "restricted": "true", restrictedPools: "local", limitPool + "gone": "1GiB"})

	w.must(KindProjectUpdate, w.set(map[string]string{"user.x": "1"}))
	w.must(KindProjectUpdate, w.set(map[string]string{limitDisk: "2GiB"})) // still too low, but closer
	w.done("big")
	w.must(KindEntityUpdate, w.resize("big", "9GiB"))
	w.done("big")
	w.made("big", "id1", 2)
	w.refused(api.ProjectLimit, KindEntityUpdate, w.resize("big", "10GiB"))
	w.must(KindEntityRename, EntityRename{ID: "old", Name: "older"})
	w.refused(api.ProjectLimit, KindEntityCreate, volume("local", "more", "1"))

	change := func(edit func(p *Profile)) ProfileUpdate {
		row, _ := w.s.View().Profile("shop", "p")
		next := Profile{Project: "shop", Name: "p", Config: maps.Clone(row.Config), Devices: map[string]map[string]string{"host": maps.Clone(row.Devices["host"])}}
		edit(&next)
		return ProfileUpdate{Profile: next, Expect: row.Hash()}
	}
	w.must(KindProfileUpdate, change(func(p *Profile) { p.Description, p.Config["user.x"] = "mine", "1" }))
	w.must(KindProfileUpdate, change(func(p *Profile) { p.Devices["host"]["readonly"] = "true" }))
	w.refused(api.ProjectRestricted, KindProfileUpdate, change(func(p *Profile) { p.Devices["host"]["source"] = "/etc" }))
	w.refused(api.ProjectRestricted, KindProfileUpdate, change(func(p *Profile) { p.Config["security.nesting"] = "true" }))
	w.must(KindProfileRename, ProfileRename{Project: "shop", Name: "p", NewName: "q"})
	p.Name = "copy"
	w.refused(api.ProjectRestricted, KindProfileCreate, ProfileCreate{Profile: p})
}

// before gives a project keys as an earlier version stored them, which did not check them.
func (w tenant) before(project string, keys map[string]string) {
	row, _ := w.s.View().Project(project)
	next := *row
	next.Config = maps.Clone(row.Config)
	maps.Copy(next.Config, keys)
	tx := &transaction{readTx: readTx{Txn: w.s.db.Txn(true)}}
	projectTable.put(tx, &next)
	tx.Txn.Commit()
	view := *w.s.View()
	view.txn = w.s.db.Txn(false)
	w.s.publish(&view, topicEntities)
}

func TestNetworksOfAProjectAreCounted(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	def, _ := w.s.View().Project("default")
	config := maps.Clone(def.Config)
	config[limitNetworks] = "1"
	w.says(api.ProjectLimit, `"limits.networks" is too low: there currently are 2 networks in project "default"`,
		KindProjectUpdate, ProjectUpdate{Project: Project{Name: "default", Config: config}, Expect: def.Hash()})
	config[limitNetworks] = "2"
	w.must(KindProjectUpdate, ProjectUpdate{Project: Project{Name: "default", Config: config}, Expect: def.Hash()})
	third := EntityCreate{ID: "br3", Kind: EntityNetwork, Project: "default", Name: "br3", Type: "bridge", MemberID: "id1"}
	w.says(api.ProjectLimit, `Reached maximum number of networks in project "default"`, KindEntityCreate, third)
	w.refused(api.ProjectLimit, KindEntityDefine, EntityDefine{ID: "br3", Kind: EntityNetwork, Project: "default", Name: "br3", Type: "bridge", MemberID: "id1"})
}

func TestRestrictedProfiles(t *testing.T) {
	t.Parallel()
	type words = map[string]string
	for name, tt := range map[string]struct {
		rules  words
		config words
		device words
		want   string // empty if it is allowed
	}{
		"privileged":                  {config: words{"security.privileged": "true"}, want: "Privileged containers are forbidden"},
		"privileged, as a number":     {config: words{"security.privileged": "1"}, want: "Privileged containers are forbidden"},
		"not privileged":              {config: words{"security.privileged": "false"}},
		"privileged, allowed":         {rules: words{"restricted.containers.privilege": "allow"}, config: words{"security.privileged": "true"}},
		"not isolated":                {rules: words{"restricted.containers.privilege": "isolated"}, config: words{"security.idmap.isolated": "no"}, want: "Non-isolated containers are forbidden"},
		"nesting":                     {config: words{"security.nesting": "true"}, want: "Container nesting is forbidden"},
		"raw.lxc":                     {config: words{"raw.lxc": "lxc.hook=/x"}, want: `Use of low-level config "raw.lxc" on profile "p" of project "shop" is forbidden`},
		"raw.lxc, allowed":            {rules: words{"restricted.containers.lowlevel": "allow"}, config: words{"raw.lxc": "lxc.hook=/x"}},
		"raw.qemu":                    {rules: words{"restricted.containers.lowlevel": "allow"}, config: words{"raw.qemu.conf": "x"}, want: "is forbidden"},
		"syscalls":                    {config: words{"security.syscalls.deny_default": "false"}, want: "is forbidden"},
		"interception":                {config: words{"security.syscalls.intercept.mknod": "true"}, want: "Container syscall interception is forbidden"},
		"safe interception":           {rules: words{"restricted.containers.interception": "allow"}, config: words{"security.syscalls.intercept.mknod": "true"}},
		"mounts":                      {rules: words{"restricted.containers.interception": "allow"}, config: words{"security.syscalls.intercept.mount": "true"}, want: "Container syscall interception is forbidden"},
		"IDs":                         {rules: words{"restricted.idmap.uid": "1000-1999"}, config: words{"raw.idmap": "uid 1000-1005 0-5"}},
		"other IDs":                   {rules: words{"restricted.idmap.uid": "1000-1999"}, config: words{"raw.idmap": "uid 1000 0\nuid 0 0"}, want: "is forbidden"},
		"groups":                      {rules: words{"restricted.idmap.uid": "1000-1999"}, config: words{"raw.idmap": "both 1000 0"}, want: "is forbidden"},
		"limits":                      {config: words{"limits.cpu": "2", "user.x": "1"}},
		"root disk":                   {device: words{"type": "disk", "path": "/", "pool": "local"}},
		"root disk, no disks":         {rules: words{restrictedDisk: "block"}, device: words{"type": "disk", "path": "/", "pool": "local"}},
		"volume":                      {device: words{"type": "disk", "path": "/x", "pool": "local", "source": "v"}},
		"volume, no disks":            {rules: words{restrictedDisk: "block"}, device: words{"type": "disk", "path": "/x", "pool": "local", "source": "v"}, want: "Disk devices are forbidden"},
		"path of the host":            {device: words{"type": "disk", "path": "/x", "source": "/"}, want: "Attaching disks not backed by a pool is forbidden"},
		"tmpfs":                       {device: words{"type": "disk", "path": "/x", "source": "tmpfs:"}},
		"tmpfs, no disks":             {rules: words{restrictedDisk: "block"}, device: words{"type": "disk", "path": "/x", "source": "tmpfs:"}, want: "Disk devices are forbidden"},
		"path below an allowed one":   {rules: words{restrictedDisk: "allow", restrictedDisk + ".paths": "/srv/shop, /opt"}, device: words{"type": "disk", "path": "/x", "source": "/srv/shop/a"}},
		"path beside an allowed one":  {rules: words{restrictedDisk: "allow", restrictedDisk + ".paths": "/srv/shop"}, device: words{"type": "disk", "path": "/x", "source": "/srv/shops"}, want: `Disk source path "/srv/shops" not allowed`},
		"path out of an allowed one":  {rules: words{restrictedDisk: "allow", restrictedDisk + ".paths": "/srv/shop"}, device: words{"type": "disk", "path": "/x", "source": "/srv/shop/../../etc"}, want: "not allowed"},
		"other pool":                  {rules: words{restrictedPools: "local"}, device: words{"type": "disk", "path": "/", "pool": "gold"}, want: `Storage pool "gold" is not accessible from this project`},
		"managed network":             {device: words{"type": "nic", "network": "br1"}},
		"other network":               {rules: words{restrictedNetworks: "br2,br3"}, device: words{"type": "nic", "network": "br1"}, want: "Network not allowed in project"},
		"parent":                      {device: words{"type": "nic", "nictype": "bridged", "parent": "eth0"}, want: "Only managed network devices are allowed"},
		"parent, allowed":             {rules: words{restrictedNIC: "allow"}, device: words{"type": "nic", "nictype": "bridged", "parent": "eth0"}},
		"route":                       {device: words{"type": "nic", "network": "br1", "ipv4.routes": "1.1.1.1/32"}, want: "Routes to network devices are forbidden"},
		"route, allowed":              {rules: words{restrictedNIC: "allow", FilteringKey: "false"}, device: words{"type": "nic", "network": "br1", "ipv6.routes": "fd00::/64"}},
		"no networks":                 {rules: words{restrictedNIC: "block"}, device: words{"type": "nic", "network": "br1"}, want: "Network devices are forbidden"},
		"gpu":                         {device: words{"type": "gpu"}, want: "GPU devices are forbidden"},
		"gpu, allowed":                {rules: words{"restricted.devices.gpu": "allow"}, device: words{"type": "gpu"}},
		"character device":            {device: words{"type": "unix-char", "path": "/dev/kvm"}, want: "Unix character devices are forbidden"},
		"proxy":                       {device: words{"type": "proxy", "listen": "tcp:0.0.0.0:80", "connect": "tcp:127.0.0.1:80"}, want: "Proxy devices are forbidden"},
		"a device that hides another": {device: words{"type": "none"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTenant(t, tt.rules)
			p := Profile{Project: "shop", Name: "p", Config: tt.config}
			if tt.device != nil {
				p.Devices = map[string]map[string]string{"d": tt.device}
			}
			w.must(KindProfileCreate, ProfileCreate{Profile: p}) // "restricted" is not set: the other keys have no effect
			restrict := w.set(words{"restricted": "true"})
			if tt.want == "" {
				w.must(KindProjectUpdate, restrict)
				return
			}
			if err := w.refused(api.ProjectRestricted, KindProjectUpdate, restrict); !strings.Contains(err.Message, tt.want) || !strings.Contains(err.Hint, "restricted.") {
				t.Errorf("restricting says %q, hint %q", err.Message, err.Hint)
			}
			w.must(KindProfileDelete, ProfileDelete{Project: "shop", Name: "p"})
			w.must(KindProjectUpdate, w.set(words{"restricted": "true"}))
			if err := w.refused(api.ProjectRestricted, KindProfileCreate, ProfileCreate{Profile: p}); !strings.Contains(err.Message, tt.want) {
				t.Errorf("creation says %q", err.Message)
			}
			def, _ := w.s.View().Profile("shop", "default")
			p.Name = "default"
			if err := w.refused(api.ProjectRestricted, KindProfileUpdate, ProfileUpdate{Profile: p, Expect: def.Hash()}); err.NextStep() == "" {
				t.Errorf("no next step: %v", err)
			}
		})
	}
}

func TestPoolsOfARestrictedProject(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{"restricted": "true", restrictedPools: "local"})
	w.says(api.ProjectRestricted, `Storage pool "gold" is not accessible from this project`, KindEntityCreate, volume("gold", "v", ""))
	w.must(KindEntityCreate, volume("local", "v", ""))
	w.refused(api.ProjectRestricted, KindProjectUpdate, w.set(map[string]string{restrictedPools: "gold"}))
	view := w.s.View()
	if view.ShowsPool("shop", "gold") || !view.ShowsPool("shop", "local") || !view.ShowsPool("default", "gold") {
		t.Error("it sees other pools than it may use")
	}
	w.must(KindProjectUpdate, w.set(map[string]string{"restricted": "false", limitPool + "gold": "0"}))
	if w.s.View().ShowsPool("shop", "gold") {
		t.Error("it sees a pool that it can have nothing on")
	}
}

func TestNetworksThatAProjectSees(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ nic, access, sees string }{
		{"", "", "br1 br2"}, {"managed", "br1", "br1"}, {"allow", "", "br1 br2 eth0"}, {"allow", "br2,eth0", "br2 eth0"}, {"block", "br1", ""},
	} {
		w := newTenant(t, map[string]string{"restricted": "true", restrictedNIC: tt.nic, restrictedNetworks: tt.access})
		var sees []string
		for _, name := range []string{"br1", "br2", "eth0"} {
			if w.s.View().ShowsNetwork("shop", name, name != "eth0") {
				sees = append(sees, name)
			}
		}
		if got := strings.Join(sees, " "); got != tt.sees {
			t.Errorf("with %q and %q it sees %q, want %q", tt.nic, tt.access, got, tt.sees)
		}
	}
}

func TestRestrictedProjectNeedsItsOwnProfiles(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{"restricted": "true"})
	const text = "Projects without their own profiles cannot be restricted"
	w.says(api.BadRequest, text, KindProjectUpdate, w.set(map[string]string{ProjectFeatureProfiles: ""}))
	w.says(api.BadRequest, text, KindProjectCreate, ProjectCreate{Project: Project{Name: "x", Config: map[string]string{"restricted": "true"}}})
}

func TestProjectRulesNameOnlyObjectsThatExist(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	w.says(api.ConfigInvalid, `Invalid project configuration key "limits.disk.pool.nosuch"`, KindProjectUpdate, w.set(map[string]string{limitPool + "nosuch": "1GiB"}))
	w.says(api.ConfigInvalid, `Invalid project configuration key "restricted.cluster.groups" value: Cluster group "nosuch" doesn't exist`,
		KindProjectUpdate, w.set(map[string]string{restrictedGroups: "default,nosuch"}))
}

func TestDefaultProfileGoesWithItsProject(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	edit := func(project string) {
		def, _ := w.s.View().Profile(project, "default")
		p := Profile{Project: project, Name: "default", Description: def.Description, Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "gold"}}}
		w.must(KindProfileUpdate, ProfileUpdate{Profile: p, Expect: def.Hash()})
	}
	edit("shop")
	w.must(KindProjectRename, ProjectRename{Name: "shop", NewName: "market"})
	if p, ok := w.s.View().Profile("market", "default"); !ok || p.Devices["root"]["pool"] != "gold" || p.Description != "Default Incus profile for project market" {
		t.Errorf("%+v", p)
	}
	w.must(KindProjectRename, ProjectRename{Name: "market", NewName: "shop"})
	w.must(KindProjectUpdate, w.set(map[string]string{ProjectFeatureProfiles: "false"}))
	w.must(KindProjectUpdate, w.set(map[string]string{ProjectFeatureProfiles: "true"}))
	if p, _ := w.s.View().Profile("shop", "default"); len(p.Devices) != 0 {
		t.Errorf("the former profile is back: %+v", p)
	}
	edit("shop")
	w.must(KindProjectDelete, ProjectDelete{Name: "shop"})
	w.must(KindEntityDelete, EntityDelete{ID: "gold"}) // nothing of the project uses it any more
}

func TestProjectThatWaitsForADeletionSaysSo(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	w.must(KindEntityCreate, volume("local", "v", ""))
	w.must(KindEntityDelete, EntityDelete{ID: "v"})
	err := w.refused(api.InUse, KindProjectDelete, ProjectDelete{Name: "shop"})
	if err.Message != "Only empty projects can be removed." || !strings.Contains(err.Hint, `the storage volume "v" is still being deleted on node1`) {
		t.Errorf("%q, hint %q", err.Message, err.Hint)
	}
}

func TestVolumeIsNotCreatedInProjectWithoutTheFeature(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	w.must(KindProjectUpdate, w.set(map[string]string{ProjectFeatureVolumes: "false"}))
	w.says(api.Conflict, `Project "shop" does not have its own storage volumes`, KindEntityCreate, volume("local", "v", ""))

	// An earlier version has made such a volume. It can be reached again when the feature is switched on.
	w.before("shop", map[string]string{ProjectFeatureVolumes: "true"})
	w.must(KindEntityCreate, volume("local", "v", ""))
	w.before("shop", map[string]string{ProjectFeatureVolumes: "false"})
	w.must(KindProjectUpdate, w.set(map[string]string{ProjectFeatureVolumes: "true"}))
	w.must(KindEntityDelete, EntityDelete{ID: "v"})
}

// While a member runs the former version, all members follow its rules, because they apply the same log.
func TestOldCommandVersionKeepsOldRules(t *testing.T) {
	t.Parallel()
	w := tenant{clusterAtVersion(t, 1)}
	w.must(KindEntityCreate, EntityCreate{ID: "local", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "shop", Config: map[string]string{
		ProjectFeatureProfiles: "true", limitDisk: "1MiB", limitPool + "nosuch": "1", "restricted": "true",
	}}})
	w.must(KindEntityCreate, volume("local", "v", "1GiB"))
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "shop", Name: "p", Config: map[string]string{"security.privileged": "true"}}})
	w.must(KindProfileDelete, ProfileDelete{Project: "shop", Name: "p"})
	w.must(KindEntityDelete, EntityDelete{ID: "v"})
	w.must(KindEntityReport, EntityReport{ID: "v", MemberID: "id1", Revision: 2, Status: EntityPending, Gone: true})
	def, _ := w.s.View().Profile("shop", "default")
	w.must(KindProfileUpdate, ProfileUpdate{Profile: Profile{Project: "shop", Name: "default"}, Expect: def.Hash()})
	if err := w.refused(api.InUse, KindProjectDelete, ProjectDelete{Name: "shop"}); err.Hint != "" {
		t.Errorf("hint: %s", err.Hint)
	}
}
