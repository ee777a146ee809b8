package runtime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"

	"incusd/api"
)

func TestHierarchiesOfBothVersionsAreFound(t *testing.T) {
	for name, c := range map[string]struct {
		mounts string
		want   hierarchies
	}{
		"version 2": {
			"29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n30 1 8:1 / / rw - ext4 /dev/vda rw\n",
			hierarchies{v1: map[string]string{}, v2: "/sys/fs/cgroup"},
		},
		"version 1 beside it": {
			"33 32 0:29 / /sys/fs/cgroup/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n34 32 0:30 / /sys/fs/cgroup/unified rw - cgroup2 none rw\n",
			hierarchies{v1: map[string]string{"cpu": "/sys/fs/cgroup/cpu,cpuacct", "cpuacct": "/sys/fs/cgroup/cpu,cpuacct"}, v2: "/sys/fs/cgroup/unified"},
		},
	} {
		mounts, err := mountinfo.GetMountsFromReader(strings.NewReader(c.mounts), nil)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(c.want, findHierarchies(mounts), cmp.AllowUnexported(hierarchies{})); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestLimitsAreWrittenForTheVersionThatHasTheirController(t *testing.T) {
	all := Limits{Memory: 1 << 20, Swap: -1, HugePages: [4]int64{1, 0, 4 << 20, -1}, Processes: 9, CPUs: "0-1", CPUWeight: 50, CPUQuota: 500, CPUPeriod: 1000}
	old := t.TempDir()
	must(t, os.WriteFile(filepath.Join(old, "memory.memsw.limit_in_bytes"), nil, 0o600))
	for name, c := range map[string]struct {
		has    hierarchies
		limits Limits
		want   []string // or an error
	}{
		"version 2": {hierarchies{v2: "/x", v2Controllers: []string{"cpu", "cpuset", "hugetlb", "memory", "pids"}, hugePages: []string{"2MB", "1GB"}}, all, []string{
			"cgroup2.memory.max=1048576", "cgroup2.memory.swap.max=0", "cgroup2.hugetlb.2MB.max=4194304", "cgroup2.hugetlb.1GB.max=0", "cgroup2.pids.max=9", "cgroup2.cpuset.cpus=0-1", "cgroup2.cpu.weight=50", "cgroup2.cpu.max=500 1000",
		}},
		"version 1": {hierarchies{v1: map[string]string{"cpu": "/c", "cpuset": "/s", "hugetlb": "/h", "memory": old, "pids": "/p"}, v2: "/x", hugePages: []string{"2MB"}}, all, []string{
			"cgroup.memory.limit_in_bytes=1048576", "cgroup.memory.memsw.limit_in_bytes=1048576", "cgroup.hugetlb.2MB.limit_in_bytes=4194304", "cgroup.pids.max=9", "cgroup.cpuset.cpus=0-1", "cgroup.cpu.shares=512",
			"cgroup.cpu.cfs_period_us=1000", "cgroup.cpu.cfs_quota_us=500",
		}},
		"soft, and disks":       {hierarchies{v2: "/x", v2Controllers: []string{"io", "memory"}}, Limits{Memory: 5, SoftMemory: true, DiskWeight: 500}, []string{"cgroup2.memory.high=5", "cgroup2.io.weight=500"}},
		"soft, version 1":       {hierarchies{v1: map[string]string{"memory": old}}, Limits{Memory: 5, SoftMemory: true}, []string{"cgroup.memory.soft_limit_in_bytes=5"}},
		"swap, soft, version 1": {hierarchies{v1: map[string]string{"memory": old}}, Limits{Memory: 5, SoftMemory: true, Swap: 5}, []string{"this host can limit swap only together with a hard memory limit"}},
		"both":                  {hierarchies{v1: map[string]string{"pids": "/p"}, v2: "/x", v2Controllers: []string{"memory"}}, Limits{Memory: 5, Processes: 6}, []string{"this host cannot limit memory: LXC uses cgroup v1, which lacks the controller memory"}},
		"no controller":         {hierarchies{v2: "/x", v2Controllers: []string{"cpu"}}, Limits{Memory: 5}, []string{"this host cannot limit memory: its kernel has no cgroup controller memory"}},
		"no accounting of swap": {hierarchies{v1: map[string]string{"memory": "/nowhere"}}, Limits{Memory: 5, Swap: 5}, []string{"this host cannot limit swap: the kernel was booted without swapaccount=1"}},
		"none":                  {hierarchies{}, Limits{}, nil},
	} {
		limits, err := c.has.limits(c.limits)
		var got []string
		for _, l := range limits {
			got = append(got, l.key()+"="+l.value)
		}
		if err != nil {
			got = []string{err.Error()}
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

// files makes a directory with these files and their text.
func files(t *testing.T, all map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range all {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	return dir
}

func TestUsageAndFreezerOfVersion2(t *testing.T) {
	root := files(t, map[string]string{
		"lxc.payload.c1/memory.current": "4096\n", "lxc.payload.c1/memory.max": "8192\n", "lxc.payload.c1/memory.swap.current": "7\n",
		"lxc.payload.c1/cpu.stat": "usage_usec 1500\nuser_usec 1000\n", "lxc.payload.c1/cpu.max": "max 100000\n", "lxc.payload.c1/cpuset.cpus.effective": "0-2,5\n",
		"lxc.payload.c1/pids.current": "3\n", "lxc.payload.c1/cgroup.freeze": "0\n", "lxc.payload.c1/cgroup.events": "populated 1\nfrozen 0\n",
	})
	// systemd has gone to a group of its own.
	g := cgroups{hierarchies: hierarchies{v2: root}, paths: parseCgroups("0::/lxc.payload.c1/init.scope\n")}
	if diff := cmp.Diff(api.InstanceStateMemory{Usage: 4096, Total: 8192, SwapUsage: 7}, g.memory()); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(api.InstanceStateCPU{Usage: 1_500_000, AllocatedTime: 4_000_000_000}, g.cpu()); diff != "" {
		t.Error(diff)
	}
	if g.frozen() || g.fullyFrozen() {
		t.Error("it is said to be frozen")
	}
	must(t, g.setFrozen(true))
	must(t, os.WriteFile(filepath.Join(root, "lxc.payload.c1/cgroup.events"), []byte("populated 1\nfrozen 1\n"), 0o600))
	if !g.frozen() || !g.fullyFrozen() {
		t.Error("it is not said to be frozen")
	}
}

func TestLimitsOfVersion2AreChanged(t *testing.T) {
	root := files(t, map[string]string{
		"lxc.payload.c1/memory.max": "8192\n", "lxc.payload.c1/memory.swap.max": "0\n", "lxc.payload.c1/pids.max": "5\n",
		"lxc.payload.c1/cpuset.cpus": "0\n", "lxc.payload.c1/cpu.weight": "7\n", "lxc.payload.c1/cpu.max": "1000 2000\n",
	})
	g := cgroups{hierarchies: hierarchies{v2: root, v2Controllers: []string{"cpu", "cpuset", "memory", "pids"}}, paths: parseCgroups("0::/lxc.payload.c1\n")}
	must(t, g.setLimits(Limits{Memory: 4096, CPUs: "1"}, Spec{}))
	got := map[string]string{}
	for _, l := range g.unlimited() {
		b, err := os.ReadFile(g.path(l))
		must(t, err)
		got[l.file] = string(b)
	}
	want := map[string]string{"memory.max": "4096", "memory.swap.max": "max", "pids.max": "max", "cpuset.cpus": "1", "cpu.weight": "100", "cpu.max": "max"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestPrivilegedContainerNeedsAGuardForDevices(t *testing.T) {
	s := Spec{Name: "c1", Hostname: "c1", Root: "/r", Privileged: true}
	if _, err := s.config("/c", hierarchies{}, nil); err == nil {
		t.Error("a privileged container could use the host's disks")
	}
	for want, has := range map[string]hierarchies{
		"lxc.cgroup2.devices.deny = a\n": {v2: "/x"},
		"lxc.cgroup.devices.deny = a\n":  {v1: map[string]string{"devices": "/d"}, v2: "/x"},
	} {
		if text, err := s.config("/c", has, nil); err != nil || !strings.Contains(text, want) {
			t.Errorf("the configuration lacks %q: %v\n%s", want, err, text)
		}
	}
}
