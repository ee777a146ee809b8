package hostcheck

import (
	"fmt"
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"

	"incusd/internal/state"
)

// withSettings applies lines of the form of sysctl.conf to a host.
func withSettings(root fstest.MapFS, lines string) fstest.MapFS {
	for line := range strings.Lines(lines) {
		if name, value, ok := strings.Cut(line, "="); ok && !strings.HasPrefix(line, "#") {
			root["proc/sys/"+strings.ReplaceAll(strings.TrimSpace(name), ".", "/")] = &fstest.MapFile{Data: []byte(value)}
		}
	}
	return root
}

func packagedHost(t *testing.T) fstest.MapFS {
	settings, err := os.ReadFile("../../../packaging/systemd/sysctl.conf")
	if err != nil {
		t.Fatal(err)
	}
	return withSettings(fstest.MapFS{}, string(settings))
}

func TestPackageRaisesEachLimit(t *testing.T) {
	root := packagedHost(t)
	for _, limit := range kernelLimits {
		if got := read(root, "proc/sys/"+strings.ReplaceAll(limit.name, ".", "/")); got != fmt.Sprint(limit.packaged) {
			t.Errorf("the package sets %s to %q, want %d", limit.name, got, limit.packaged)
		}
	}
	if got := checkLimits(root, demand{own: 1000}); got != nil {
		t.Errorf("with the package: %v", got)
	}
}

func TestLowLimitIsReportedAndItsRemedyWorks(t *testing.T) {
	for _, test := range []struct {
		setting        string
		demand         demand
		severity, want string
	}{
		{"fs.inotify.max_user_instances=1024", demand{}, "notice", "fs.inotify.max_user_instances=1024 suffices for about 84"},
		{"fs.inotify.max_user_instances=1650", demand{own: 3}, "notice", "about 136"},
		{"fs.inotify.max_user_instances=1024", demand{own: 150}, "warning", "runs 150, and may take over 0"},
		{"fs.inotify.max_user_instances=1024", demand{own: 50, incoming: 50}, "warning", "runs 50, and may take over 50"},
		{"fs.inotify.max_user_instances=0", demand{own: 1}, "warning", "about 0"},
		{"fs.inotify.max_user_watches=8192", demand{own: 150}, "warning", "max_user_watches=8192"},
		{"kernel.keys.maxkeys=200\nkernel.keys.maxbytes=20000", demand{own: 150}, "warning", "maxkeys=200 suffices"},
		{"", demand{own: 5000}, "warning", "maxkeys=20000 suffices"},
	} {
		root := withSettings(packagedHost(t), test.setting)
		got := checkLimits(root, test.demand)
		if len(got) != 1 || got[0].Severity != test.severity || !strings.Contains(got[0].Cause, test.want) {
			t.Errorf("%+v: got %+v", test, got)
			continue
		}
		remedy := strings.Join(strings.Fields(got[0].Remedy), "\n")
		if left := checkLimits(withSettings(root, remedy), test.demand); left != nil {
			t.Errorf("after the remedy %q: %+v", got[0].Remedy, left)
		}
	}
	if got := checkLimits(fstest.MapFS{}, demand{own: 150}); got != nil {
		t.Errorf("without the limits: %v", got)
	}
}

func TestDemandIncludesReplicasAndTheLargestOtherMember(t *testing.T) {
	var instances []*state.Instance
	for n, member := range strings.Fields("a a a a b b b c c c d d") {
		instances = append(instances, &state.Instance{ID: fmt.Sprint(n), MemberID: member, Running: true})
	}
	instances[0].Running = false
	instances[1].Config = map[string]string{"image.os": "Alpine"}
	replications := []*state.Replication{{Instance: "2", Holder: "b"}, {Instance: "7", Holder: "a"}, {Instance: "10", NextHolder: "a"}}
	if got, want := demandOn("a", instances, replications), (demand{own: 2, incoming: 5}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestUbuntusRestrictionOfUnconfinedProgramsIsNoted(t *testing.T) {
	for value, want := range []int{0, 1} {
		root := withSettings(fstest.MapFS{}, fmt.Sprint("kernel.apparmor_restrict_unprivileged_unconfined=", value))
		if got := checkUnconfinedRestriction(root); len(got) != want {
			t.Errorf("with %d: %v", value, got)
		}
	}
}

func TestProfileThatBreaksANestedDockerIsNoted(t *testing.T) {
	const nesting, denial = "  ### Configuration: nesting\n", "  deny /sys/[^fdck]*{,/**} wklx,\n"
	for profile, isNoted := range map[string]bool{nesting: false, denial: false, denial + nesting: true} {
		got := checkNesting(fstest.MapFS{"run/1.0a1b2c3d/apparmor/lxc-1.0a1b2c3d_<-run>": {Data: []byte(profile)}})
		if (len(got) == 1 && strings.Contains(got[0].Remedy, "LXC 6.0.6")) != isNoted {
			t.Errorf("with %q: %v", profile, got)
		}
	}
}

func TestRemedyOutlastsABoot(t *testing.T) {
	for _, other := range []string{"30-lxc-inotify.conf", "99-sysctl.conf", "local.conf"} {
		if path.Base(sysctlFile) <= other {
			t.Errorf("%s overrides %s", other, sysctlFile)
		}
	}
}
