package runtime

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

var twoNodes = topology{cpus: []int{0, 1, 2, 3}, nodes: map[int][]int{0: {0, 1}, 1: {2, 3}}}

func TestContainersAreSpreadOverTheCPUs(t *testing.T) {
	for name, c := range map[string]struct {
		wants map[string]Limits
		want  map[string][]int
	}{
		"numbers":             {map[string]Limits{"a": {CPUCount: 2}, "b": {CPUCount: 1}, "c": {CPUCount: 1}}, map[string][]int{"a": {0, 1}, "b": {2}, "c": {3}}},
		"beside a fixed one":  {map[string]Limits{"a": {CPUCount: 1}, "z": {CPUs: "0-2"}}, map[string][]int{"a": {3}, "z": {0, 1, 2}}},
		"more than there are": {map[string]Limits{"a": {CPUCount: 9}}, map[string][]int{"a": {0, 1, 2, 3}}},
		"at nodes":            {map[string]Limits{"a": {CPUNodes: "1"}, "b": {CPUCount: 1, CPUNodes: "1"}}, map[string][]int{"a": {2, 3}, "b": {2}}},
		"at the free node":    {map[string]Limits{"a": {CPUs: "0"}, "b": {CPUNodes: "balanced"}}, map[string][]int{"a": {0}, "b": {2, 3}}},
		"gone since":          {map[string]Limits{"a": {CPUs: "7"}, "b": {CPUCount: 1}}, map[string][]int{"b": {0}}},
	} {
		shares := map[string]*share{}
		for container, l := range c.wants {
			shares[container] = &share{wants: l}
		}
		if diff := cmp.Diff(c.want, twoNodes.rebalance(shares)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
	stays := map[string]*share{"a": {wants: Limits{CPUs: "2,3"}}, "b": {wants: Limits{CPUNodes: "balanced"}, cpus: []int{2, 3}}}
	if got := twoNodes.rebalance(stays)["b"]; !cmp.Equal(got, []int{2, 3}) {
		t.Errorf("a container that runs leaves its node for %v", got)
	}
}

func TestCPUsThatAreNotThereAreRefused(t *testing.T) {
	for want, l := range map[string]Limits{
		"no CPU 4; available CPUs: 0,1,2,3": {CPUs: "1,4"},
		"on NUMA node 2":                    {CPUNodes: "0,2"},
		"none of the container's CPUs":      {CPUs: "0", CPUNodes: "1"},
	} {
		if _, err := twoNodes.choose(l, nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, expected %q", l, err, want)
		}
	}
}

// needsCPUs skips a test on a host with fewer CPUs.
func needsCPUs(t *testing.T, n int) {
	t.Helper()
	if h, err := readHierarchies(); err != nil {
		t.Fatal(err)
	} else if host, err := readTopology(h); err != nil || len(host.cpus) < n {
		t.Skipf("it needs %d processors: %v %v", n, host, err)
	}
}

func TestContainersThatStartAtOnceHaveOtherCPUs(t *testing.T) {
	r, first := newContainer(t)
	needsCPUs(t, 2)
	first.Limits = Limits{CPUCount: 1}
	_, second := newContainer(t)
	second.Name, second.Limits = "b", first.Limits
	t.Cleanup(func() { must(t, errors.Join(r.Kill(context.Background(), "b"), r.Remove(context.Background(), "b"))) })
	var all sync.WaitGroup
	for _, s := range []Spec{first, second} {
		all.Go(func() {
			if err := r.Start(soon(t), s); err != nil {
				t.Error(err)
			}
		})
		for r.run(s.Name) == 0 { // it has its place, and does not run yet
			runtime.Gosched()
		}
	}
	all.Wait()
	one, _, _ := run(t, r, first, shell("grep Cpus_allowed_list /proc/self/status"))
	other, _, _ := run(t, r, second, shell("grep Cpus_allowed_list /proc/self/status"))
	if one == other {
		t.Errorf("both run on %s", one)
	}
}

func TestContainersShareTheHostAnewWhenOneComesOrGoes(t *testing.T) {
	r, a := newContainer(t)
	needsCPUs(t, 2)
	a.Limits = Limits{CPUCount: 1}
	other, b := newContainer(t)
	other.dir, b.Name, b.Limits = r.dir, "c2", Limits{CPUs: "0"}
	has := func(s Spec, want string) {
		t.Helper()
		stdout, _, _ := run(t, r, s, shell("grep Cpus_allowed_list /proc/self/status"))
		if got := strings.TrimSpace(strings.TrimPrefix(stdout, "Cpus_allowed_list:")); got != want {
			t.Errorf("%s runs on %s, expected %s", s.Name, got, want)
		}
	}
	start(t, r, a)
	has(a, "0")
	start(t, r, b)
	has(a, "1")
	has(b, "0")

	// The next daemon knows what was given.
	r = New(r.dir, r.log)
	r.self.path = helperProgram(t)
	b.Limits.CPUs = "1"
	must(t, r.Change(soon(t), b, all, nil, nil))
	has(a, "0")
	has(b, "1")
	b.Limits.CPUs = "0"
	must(t, r.Change(soon(t), b, all, nil, nil))
	has(a, "1")
	must(t, stop(soon(t), r, b.Name))
	has(a, "0")

	// A container may exit before anything waits for it or kills it.
	for _, notice := range []func() error{
		func() error { _, err := r.Wait(soon(t), b.Name); return err },
		func() error { return r.Kill(soon(t), b.Name) },
	} {
		start(t, r, b)
		has(a, "1")
		monitor, err := r.monitor(b.Name)
		must(t, err)
		defer monitor.Close()
		init, err := monitor.init()
		must(t, err)
		defer init.Close()
		must(t, init.Signal(unix.SIGKILL))
		must(t, monitor.Wait(soon(t)))
		must(t, notice())
		has(a, "0")
	}

	// During a start, a container has its CPUs and no monitor.
	r.beginStart(b.Name)
	_, err := r.share(b.Name, b.Limits)
	must(t, err)
	must(t, r.Kill(soon(t), b.Name))
	has(a, "1")
}
