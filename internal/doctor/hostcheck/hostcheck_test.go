package hostcheck

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"incusd/internal/workload/instances/idmap"
)

func TestIDRangesAndAppArmor(t *testing.T) {
	const enabled = "sys/module/apparmor/parameters/enabled"
	for _, c := range []struct{ file, text, want string }{
		{"etc/subuid", "alice:100000:65536", "[]"},
		{"etc/subuid", "alice:1000000:65536", "make `root:1065536:1000000000` and `root:1001065536:1000000000`, in this order"},
		{"etc/subgid", "root:500000:10", "do not give root the same range"},
		{"proc/self/uid_map", "0 100000 65536", "do not all exist"},
		{"proc/sys/user/max_user_namespaces", "0\n", "user namespaces are disabled"},
		{enabled, "N\n", "AppArmor is disabled"},
		{enabled, "", "the kernel has no AppArmor"},
		{"sbin/apparmor_parser", "not executable", "apparmor_parser is missing"},
	} {
		root := fstest.MapFS{"proc/self/uid_map": {Data: []byte("0 0 4294967295")}, enabled: {Data: []byte("Y\n")}, "sbin/apparmor_parser": {Mode: 0o755}}
		root[c.file] = &fstest.MapFile{Data: []byte(c.text)}
		if got := fmt.Sprint(append(checkIDs(root, idmap.Range{Base: 1e6, Size: 1e9}), checkAppArmor(root)...)); !strings.Contains(got, c.want) {
			t.Errorf("%s = %q: %s, want %s", c.file, c.text, got, c.want)
		}
	}
}

func FuzzSuggestedRangeIsFree(f *testing.F) {
	f.Add("a:1000000:5\n# b:1:1\nc:2000000:70000", "0 0 4294967295")
	f.Fuzz(func(t *testing.T, subuid, idMap string) {
		_, taken := idmap.ParseDelegations(subuid)
		free, ok := idmap.FreeRange(1e6, idmap.ParseNamespace(idMap), taken)
		for _, d := range taken {
			if ok && d.Overlaps(free) {
				t.Errorf("%s overlaps %s", free, d.Range)
			}
		}
	})
}

func TestLXCIsCheckedAgainUntilItWorksAndAfterItChanges(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	failure, calls := errors.New("lxc-start is not installed"), 0
	checker := New(func() error {
		calls++
		return failure
	}, nil, nil)
	check := func(wantProblems, wantCalls int) {
		t.Helper()
		if got := checker.checkLXC(); len(got) != wantProblems || calls != wantCalls {
			t.Fatalf("%v after %d calls, want %d problems after %d", got, calls, wantProblems, wantCalls)
		}
	}
	check(1, 1)
	check(1, 2)
	failure = nil
	check(0, 3)
	check(0, 3)
	if err := os.WriteFile(filepath.Join(dir, "lxc-start"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	failure = errors.New("LXC is too old")
	check(1, 4)
}

func TestMissingCgroupControllersAreNamedWithARemedy(t *testing.T) {
	if got := checkCgroups(nil, false); got != nil {
		t.Errorf("with all controllers: %v", got)
	}
	for v1, remedy := range map[bool]string{false: "cgroup_disable=", true: "mount -t cgroup"} {
		got := checkCgroups([]string{"memory", "pids"}, v1)
		if len(got) != 1 || !strings.Contains(got[0].Cause, "memory, pids") || !strings.Contains(got[0].Remedy, remedy) {
			t.Errorf("v1 = %t: %v", v1, got)
		} else if !strings.Contains(got[0].Remedy, "add cgroup_enable=memory to /boot/firmware/cmdline.txt") {
			t.Errorf("v1 = %t: the remedy does not work on a Raspberry Pi: %s", v1, got[0].Remedy)
		}
	}
}

func TestResticIsCheckedOnlyIfItIsNeeded(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	checker := New(nil, nil, nil)
	check := func(needed bool, want string) {
		t.Helper()
		if got := fmt.Sprint(checker.checkRestic(t.Context(), needed)); !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
	install := func(version string) {
		if err := os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\necho restic "+version), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	check(false, "[]")
	check(true, "restic isn't installed")
	install("0.14.0")
	check(true, "restic 0.14.0 is too old")
	install("0.17.1 compiled with go1.23")
	check(true, "[]")
}

func FuzzFlushOfTheRulesetIsReported(f *testing.F) {
	known := map[string]int{
		"#!/usr/sbin/nft -f\n\nflush ruleset\n\ntable inet filter {}": 1, "define a = 1; flush  ruleset inet # all": 1,
		"# flush ruleset": 0, "# a; flush ruleset": 0, "flush ruleset ip6": 0, "flush table inet filter": 0,
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		root := fstest.MapFS{"etc/nftables.conf": {Data: []byte(text)}}
		for _, severity := range []string{"notice", "warning"} {
			got := checkFlush(root)
			if want, ok := known[text]; ok && len(got) != want || len(got) > 0 && got[0].Severity != severity {
				t.Errorf("%q gives %+v", text, got)
			}
			root["etc/systemd/system/sysinit.target.wants/nftables.service"] = &fstest.MapFile{}
		}
	})
}
