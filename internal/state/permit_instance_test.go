package state

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// addInstance returns the command that makes an instance in the project "shop". Its root disk has 10 GiB on the pool
// "local".
func addInstance(name string, config map[string]string) InstanceCreate {
	return InstanceCreate{Instance: Instance{
		ID: name, Project: "shop", Name: name, MemberID: "id1", Architecture: "x86_64", Profiles: []string{"default"}, Config: config,
		Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local", "size": "10GiB"}},
	}}
}

// withInstances makes an instance that is whole.
func (w tenant) withInstances(b InstanceCreate) {
	w.t.Helper()
	w.must(KindInstanceCreate, b)
	w.must(KindInstanceSettle, InstanceSettle{ID: b.Instance.ID})
}

// edited returns a change of an instance.
func (w tenant) edited(name string, edit func(i *Instance)) InstanceUpdate {
	row, _ := w.s.View().Instance(name)
	i := row.Clone()
	devices := map[string]map[string]string{}
	for name, device := range row.Devices {
		devices[name] = maps.Clone(device)
	}
	if i.Devices = devices; i.Config == nil {
		i.Config = map[string]string{}
	}
	edit(i)
	return InstanceUpdate{ID: i.ID, Expect: row.Hash(), Architecture: i.Architecture, Profiles: i.Profiles, Config: WithoutEmpty(i.Config), Devices: i.Devices}
}

// profiled returns a change of a profile of the project "shop".
func (w tenant) profiled(project, name string, config map[string]string, devices map[string]map[string]string) ProfileUpdate {
	row, _ := w.s.View().Profile(project, name)
	return ProfileUpdate{Profile: Profile{Project: project, Name: name, Config: config, Devices: devices}, Expect: row.Hash()}
}

func TestSumOfInstanceLimitsHoldsForEveryKindOfChange(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ key, limit, most, half, over, total string }{
		{limitCPU, "4", "4", "2", "3", "4"},
		{limitMemory, "1GiB", "1024MiB", "512MiB", "513MiB", "1.00GiB"},
		{limitProcesses, "100", "100", "50", "51", "100"},
	} {
		t.Run(tt.key, func(t *testing.T) {
			t.Parallel()
			w := newTenant(t, map[string]string{tt.key: tt.limit})
			has := func(value string) map[string]string { return WithoutEmpty(map[string]string{tt.key: value}) }
			full := fmt.Sprintf(`Reached maximum aggregate value %q for %q in project "shop"`, tt.limit, tt.key)
			none := func(name string) string {
				return fmt.Sprintf(`Instance %q in project "shop" has no %q config, either directly or via a profile`, name, tt.key)
			}

			w.says(api.ProjectLimit, none("a"), KindInstanceCreate, addInstance("a", nil))
			w.refused(api.ProjectLimit, KindInstanceCreate, addInstance("a", has("0"))) // it has no limit then, either
			w.withInstances(addInstance("a", has(tt.half)))
			w.says(api.ProjectLimit, full, KindInstanceCreate, addInstance("b", has(tt.over)))
			w.must(KindProfileUpdate, w.profiled("shop", "default", has(tt.half), nil))
			w.withInstances(addInstance("b", nil))

			set := func(value string) func(*Instance) { return func(i *Instance) { i.Config[tt.key] = value } }
			w.says(api.ProjectLimit, full, KindInstanceUpdate, w.edited("b", set(tt.over)))
			w.says(api.ProjectLimit, none("b"), KindInstanceUpdate, w.edited("b", func(i *Instance) { i.Profiles = nil }))
			w.says(api.ProjectLimit, full, KindProfileUpdate, w.profiled("shop", "default", has(tt.over), nil))
			w.says(api.ProjectLimit, none("b"), KindProfileUpdate, w.profiled("shop", "default", nil, nil))
			w.says(api.ProjectLimit, fmt.Sprintf(`%q is too low: current total is %q`, tt.key, tt.total), KindProjectUpdate, w.set(map[string]string{tt.key: "1"}))
			if got := w.s.View().ProjectUse("shop", strings.TrimPrefix(tt.key, "limits.")); got == 0 ||
				textfmt.TruncatedSize(got) != tt.total && fmt.Sprint(got) != tt.total {
				t.Errorf("it uses %d", got)
			}

			w.must(KindInstanceDelete, InstanceDelete{ID: "b"}) // it runs no more, though it may take time to remove it
			w.must(KindInstanceUpdate, w.edited("a", set(tt.most)))
			w.says(api.ProjectLimit, full, KindInstanceCreate, addInstance("c", has(tt.half)))
		})
	}
}

func TestProjectAddsUpOnlyNumbers(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitCPU: "4", limitMemory: "1GiB"})
	for _, config := range []map[string]string{
		{limitCPU: "0-3", limitMemory: "1MiB"}, {limitCPU: "1,2", limitMemory: "1MiB"}, {limitCPU: "1", limitMemory: "10%"}, {limitCPU: "-1", limitMemory: "1MiB"},
	} {
		if err := w.refused(api.ProjectLimit, KindInstanceCreate, addInstance("a", config)); !strings.Contains(err.Message, "Failed parsing") {
			t.Errorf("%v: %v", config, err)
		}
	}
}

func TestRootDisksCountForTheDiskLimit(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitDisk: "100GiB", limitPool + "gold": "30GiB"})
	sized := func(name, pool, size string) InstanceCreate {
		b := addInstance(name, nil)
		b.Instance.Devices["root"] = WithoutEmpty(map[string]string{"type": "disk", "path": "/", "pool": pool, "size": size})
		return b
	}
	const full = `Reached maximum aggregate value "100GiB" for "limits.disk" in project "shop"`
	w.says(api.ProjectLimit, `Instance "a" in project "shop" has no "size" config set on the root device either directly or via a profile`, KindInstanceCreate, sized("a", "local", ""))
	w.says(api.ProjectLimit, full, KindInstanceCreate, sized("a", "local", "101GiB"))
	w.withInstances(sized("a", "local", "60GiB"))
	w.says(api.ProjectLimit, full, KindEntityCreate, volume("local", "v", "41GiB"))
	w.must(KindEntityCreate, volume("local", "v", "20GiB"))
	w.says(api.ProjectLimit, full, KindInstanceCreate, sized("b", "gold", "21GiB"))
	w.withInstances(sized("b", "gold", "20GiB"))
	w.says(api.ProjectLimit, full, KindInstanceUpdate, w.edited("a", func(i *Instance) { i.Devices["root"]["size"] = "61GiB" }))
	w.must(KindInstanceUpdate, w.edited("a", func(i *Instance) { i.Devices["root"]["size"] = "10GiB" }))
	w.says(api.ProjectLimit, `Reached maximum aggregate value "30GiB" for "limits.disk.pool.gold" in project "shop"`, KindInstanceCreate, sized("c", "gold", "11GiB"))
	w.says(api.ProjectLimit, `"limits.disk" is too low: the instances and volumes in project "shop" use 50.00GiB in total`, KindProjectUpdate, w.set(map[string]string{limitDisk: "49GiB"}))

	w.must(KindInstanceDelete, InstanceDelete{ID: "b"}) // its disk takes the space until it is gone
	w.refused(api.ProjectLimit, KindInstanceCreate, sized("c", "gold", "11GiB"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "b", Gone: true})
	w.withInstances(sized("c", "gold", "30GiB"))
	if all, gold := w.s.View().ProjectUse("shop", "disk"), w.s.View().ProjectUse("shop", "disk.gold"); all != 60<<30 || gold != 30<<30 {
		t.Errorf("it uses %d, on gold %d", all, gold)
	}
}

func TestUsageSurvivesASnapshotAfterTheProfileOfADeletedInstanceHasGone(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitDisk: "100GiB"})
	root := map[string]string{"type": "disk", "path": "/", "pool": "local", "size": "10GiB"}
	sized := ProfileCreate{Profile: Profile{Project: "shop", Name: "sized", Devices: map[string]map[string]string{"root": root}}}
	w.must(KindProfileCreate, sized)
	b := addInstance("a", nil)
	b.Instance.Profiles, b.Instance.Devices = []string{"sized"}, nil
	w.withInstances(b)
	w.must(KindInstanceDelete, InstanceDelete{ID: "a"})
	requireEqualUsage := func() {
		t.Helper()
		var snapshot bytes.Buffer
		restored := New()
		if err := errors.Join(w.s.View().Persist(&snapshot), restored.Restore(&snapshot)); err != nil {
			t.Fatal(err)
		}
		if got, want := w.s.View().ProjectUse("shop", "disk"), restored.View().ProjectUse("shop", "disk"); got != want {
			t.Errorf("it uses %d, and %d after a snapshot", got, want)
		}
	}
	w.must(KindProfileDelete, ProfileDelete{Project: "shop", Name: "sized"})
	requireEqualUsage()
	w.must(KindProfileCreate, sized)
	requireEqualUsage()
}

func TestInstancesOfAProjectAreCounted(t *testing.T) {
	t.Parallel()
	for key, text := range map[string][2]string{
		"limits.instances": {`Reached maximum number of instances in project "shop"`, `"limits.instances" is too low: there currently are 2 total instances in project "shop"`},
		"limits.containers": {`Reached maximum number of instances of type "container" in project "shop"`,
			`"limits.containers" is too low: there currently are 2 instances of type container in project "shop"`},
	} {
		w := newTenant(t, map[string]string{key: "2", "limits.virtual-machines": "0"})
		w.withInstances(addInstance("a", nil))
		w.withInstances(addInstance("b", nil))
		w.says(api.ProjectLimit, text[0], KindInstanceCreate, addInstance("c", nil))
		w.says(api.ProjectLimit, text[1], KindProjectUpdate, w.set(map[string]string{key: "1"}))
		w.must(KindInstanceDelete, InstanceDelete{ID: "a"})
		w.must(KindInstanceCreate, addInstance("c", nil))
		if got := w.s.View().ProjectUse("shop", strings.TrimPrefix(key, "limits.")); got != 2 {
			t.Errorf("there are %d", got)
		}
	}
}

// Projects without profiles of their own have those of the default project.
func TestProfileIsNotChangedAgainstTheLimitsOfAnotherProject(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{ProjectFeatureProfiles: "", limitMemory: "1GiB"})
	has := func(memory string) ProfileUpdate {
		return w.profiled("default", "default", map[string]string{limitMemory: memory}, nil)
	}
	w.must(KindProfileUpdate, has("512MiB"))
	w.withInstances(addInstance("a", nil))
	w.withInstances(addInstance("b", nil))
	w.says(api.ProjectLimit, `Reached maximum aggregate value "1GiB" for "limits.memory" in project "shop"`, KindProfileUpdate, has("513MiB"))
	w.must(KindProfileUpdate, has("1MiB"))
	w.withInstances(addInstance("c", map[string]string{limitMemory: "1022MiB"}))
}

func TestInstancesKeepAProfileThatIsRenamed(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitMemory: "1GiB"})
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "shop", Name: "small", Config: map[string]string{limitMemory: "1MiB"}}})
	b := addInstance("a", nil)
	b.Instance.Profiles = []string{"default", "small"}
	w.withInstances(b)
	w.must(KindProfileRename, ProfileRename{Project: "shop", Name: "small", NewName: "tiny"})
	i, _ := w.s.View().Instance("a")
	if config, _ := w.s.View().Expand(i); config[limitMemory] != "1MiB" || fmt.Sprint(i.Profiles) != "[default tiny]" {
		t.Errorf("it has the profiles %q and %v", i.Profiles, config)
	}
	w.refused(api.InUse, KindProfileDelete, ProfileDelete{Project: "shop", Name: "tiny"})
}

// The sums follow from the rows, whichever way these came to be.
func TestUsageIsTheSameAfterARestore(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitDisk: "1TiB"})
	w.must(KindProfileUpdate, w.profiled("shop", "default", map[string]string{limitCPU: "3"}, nil))
	for n := range 5 {
		w.withInstances(addInstance(fmt.Sprintf("c%d", n), map[string]string{limitMemory: fmt.Sprint(n, "MiB")}))
	}
	w.must(KindInstanceDelete, InstanceDelete{ID: "c1"})
	w.must(KindProfileUpdate, w.profiled("shop", "default", map[string]string{limitCPU: "2"}, nil))
	again := New()
	if err := again.Restore(strings.NewReader(string(persist(t, w.s.View())))); err != nil {
		t.Fatal(err)
	}
	for _, resource := range []string{"instances", "cpu", "memory", "disk", "disk.local", "processes"} {
		if got, want := again.View().ProjectUse("shop", resource), w.s.View().ProjectUse("shop", resource); got != want || want == 0 && resource != "processes" {
			t.Errorf("%s: %d, before %d", resource, got, want)
		}
	}
}

func TestInstancesAreOnlyOnMembersOfTheGroupsThatTheProjectMayUse(t *testing.T) {
	t.Parallel()
	w := newTenant(t, nil)
	w.must(KindGroupCreate, GroupCreate{Group: Group{Name: "far"}})
	w.must(KindProjectUpdate, w.set(map[string]string{"restricted": "true", restrictedGroups: "far"}))
	w.says(api.NotAuthorized, `Project isn't allowed to use this cluster member: "node1"`, KindInstanceCreate, addInstance("a", nil))
	w.must(KindProjectUpdate, w.set(map[string]string{restrictedGroups: "far, default"}))
	w.withInstances(addInstance("a", nil))
	w.must(KindProjectUpdate, w.set(map[string]string{restrictedGroups: "far"}))
	w.must(KindInstanceUpdate, w.edited("a", func(i *Instance) { i.Config["user.a"] = "b" })) // it was there before
}

func TestProjectThatWantsIsolationHasNoInstancesWithoutIt(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{"restricted": "true", "restricted.containers.privilege": "isolated"})
	const text = `Invalid value "false" for config "security.idmap.isolated" on instance "a" of project "shop": Non-isolated containers are forbidden`
	w.says(api.ProjectRestricted, text, KindInstanceCreate, addInstance("a", nil))
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "shop", Name: "p"}}) // others may say it
	w.withInstances(addInstance("a", map[string]string{isolated: "true"}))
	w.says(api.ProjectRestricted, text, KindInstanceUpdate, w.edited("a", func(i *Instance) { i.Config[isolated] = "" }))
}

func TestDiskBaseDirIsHighestAllowedPath(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{"restricted": "true", restrictedDisk: "allow", restrictedDisk + ".paths": "/srv/shop/a, /srv/shop, /opt"})
	for source, want := range map[string]string{"/srv/shop/a/b": "/srv/shop", "/srv/shop": "/srv/shop", "/srv//shop/../shop/x": "/srv/shop", "/opt/x": "/opt", "/srv": ""} {
		if got := w.s.View().DiskBaseDir("shop", source); got != want {
			t.Errorf("%s must stay in %q, want %q", source, got, want)
		}
	}
	if got := w.s.View().DiskBaseDir("default", "/srv/shop"); got != "" {
		t.Errorf("without restrictions: %q", got)
	}
}

// Whoever may change the default project's profiles learns nothing of the projects that use them.
func TestTenantIsNotToldWhichOtherProjectHasItsProfile(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{ProjectFeatureProfiles: "", limitMemory: "1GiB"})
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "p", Config: map[string]string{limitMemory: "1GiB"}}})
	b := addInstance("a", nil)
	b.Instance.Profiles = []string{"p"}
	w.withInstances(b)
	w.must(KindCertificateAdd, CertificateAdd{Certificate: Certificate{Fingerprint: "fp9", Type: api.CertificateClient, Restricted: true, Projects: []string{"default"}}})
	w.by = &api.EventRequestor{Username: "fp9", Protocol: "tls"}
	for _, err := range []*api.Error{
		w.refused(api.ProjectLimit, KindProfileUpdate, w.profiled("default", "p", map[string]string{limitMemory: "2GiB"}, nil)),
		w.refused(api.InUse, KindProfileDelete, ProfileDelete{Project: "default", Name: "p"}),
	} {
		if text := err.Message + err.NextStep(); strings.Contains(text, "shop") || strings.Contains(text, "GiB") {
			t.Errorf("it is told %q", text)
		}
	}
}

func TestProfileLeavesTheFilesOfInstancesWhereTheyAre(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{limitDisk: "100GiB"})
	root := func(pool, size string) ProfileUpdate {
		return w.profiled("shop", "default", nil, map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": pool, "size": size}})
	}
	w.must(KindProfileUpdate, root("local", "50GiB"))
	b := addInstance("a", nil)
	b.Instance.Devices = nil
	w.withInstances(b)
	const relies = "At least one instance relies on this profile's root disk device"
	w.says(api.BadRequest, relies, KindProfileUpdate, root("gold", "50GiB"))
	w.says(api.BadRequest, relies, KindProfileUpdate, w.profiled("shop", "default", nil, nil))
	w.refused(api.ProjectLimit, KindProfileUpdate, root("local", "1GiB")) // the files may take more already
	w.must(KindInstanceUpdate, w.edited("a", func(i *Instance) {
		i.Devices = map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local", "size": "1GiB"}}
	}))
	w.must(KindProfileUpdate, root("gold", "99GiB"))
}

func TestInstanceCostIsIndependentOfTableSize(t *testing.T) {
	costs := func(others int) float64 {
		w := newTenant(t, map[string]string{limitDisk: "100TiB", limitMemory: "1TiB", "limits.instances": "5000", "restricted": "true", ShareKey: "50"})
		for n := range others {
			w.withInstances(addInstance(fmt.Sprintf("c%04d", n), map[string]string{limitMemory: "1MiB"}))
		}
		n := 0
		return testing.AllocsPerRun(10, func() {
			n++
			w.must(KindInstanceCreate, addInstance(fmt.Sprintf("more%d", n), map[string]string{limitMemory: "1MiB"}))
		})
	}
	if few, many := costs(100), costs(1000); many > 1.2*few+50 {
		t.Errorf("allocations to make an instance: %v among 100, %v among 1,000", few, many)
	}
}

func TestMemoryLimitCannotBeBypassed(t *testing.T) {
	t.Parallel()
	for _, pair := range []string{"enforce=soft", "swap=true", "swap=1GiB"} {
		key, value, _ := strings.Cut(limitMemory+"."+pair, "=")
		w := newTenant(t, nil)
		w.withInstances(addInstance("old", map[string]string{limitMemory: "1MiB", key: value}))
		w.refused(api.ProjectLimit, KindProjectUpdate, w.set(map[string]string{limitMemory: "1GiB"}))
		w.before("shop", map[string]string{limitMemory: "1GiB"})
		w.must(KindInstanceUpdate, w.edited("old", func(i *Instance) { i.Config["user.a"] = "b" }))

		w.refused(api.ProjectLimit, KindInstanceCreate, addInstance("a", map[string]string{limitMemory: "1MiB", key: value}))
		w.withInstances(addInstance("a", map[string]string{limitMemory: "1MiB"}))
		w.refused(api.ProjectLimit, KindInstanceUpdate, w.edited("a", func(i *Instance) { i.Config[key] = value }))
		w.refused(api.ProjectLimit, KindProfileUpdate, w.profiled("shop", "default", map[string]string{key: value}, nil))
		w.must(KindInstanceUpdate, w.edited("a", func(i *Instance) { i.Config[limitMemory+".swap"] = "false" }))
	}
}
