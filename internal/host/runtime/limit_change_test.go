package runtime

import (
	"errors"
	"maps"
	"os"
	"strings"
	"testing"
)

func TestLimitChangeWritesOnlyWhatDiffersAndRollsBack(t *testing.T) {
	// A file that was written has lost its newline.
	before := map[string]string{
		"cpuset.cpus.effective": "0-3\n", "c/memory.current": "4000\n", "c/memory.max": "8192\n", "c/memory.high": "max\n",
		"c/pids.max": "5\n", "c/cpuset.cpus": "0\n", "c/cpu.max/unwritable": "",
	}
	const raw = "lxc.cgroup2.cpu.max = max"
	for name, c := range map[string]struct {
		limits   Limits
		raw, err string
		written  map[string]string
	}{
		"one limit":  {Limits{Memory: 4096, Processes: 5, CPUs: "0"}, raw, "", map[string]string{"c/memory.max": "4096"}},
		"unpin":      {Limits{Memory: 8192, Processes: 5}, raw, "", map[string]string{"c/cpuset.cpus": "0-3"}},
		"below use":  {Limits{Memory: 1024}, raw, "more than the new limit", map[string]string{"c/memory.high": "max"}},
		"forced":     {Limits{Memory: 1024, Processes: 5, CPUs: "0"}, raw, "", map[string]string{"c/memory.max": "1024"}},
		"later fail": {Limits{Memory: 4096, CPUQuota: 1, CPUPeriod: 2}, "", "set cpu.max", map[string]string{"c/memory.max": "8192"}},
	} {
		root := files(t, before)
		g := cgroups{hierarchies{v2: root, v2Controllers: []string{"cpu", "cpuset", "memory", "pids"}}, parseCgroups("0::/c\n")}
		if err := g.setLimits(c.limits, Spec{Raw: c.raw, ForceMemory: name == "forced"}); (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: %v", name, err)
		}
		want := maps.Clone(before)
		maps.Copy(want, c.written)
		for file, text := range want {
			if got, _ := os.ReadFile(root + "/" + file); string(got) != text {
				t.Errorf("%s: %s is %q, want %q", name, file, got, text)
			}
		}
	}
}

func TestInterruptedLimitChangeIsRolledBack(t *testing.T) {
	r, s := newContainer(t)
	s.Limits = Limits{Memory: 64 << 20, Processes: 50}
	start(t, r, s)
	now, err := r.readRunning(s.Name)
	must(t, err)
	now.Doubt = new("")
	g, err := r.cgroups(s.Name)
	must(t, errors.Join(err, now.save(r), g.setLimits(Limits{Memory: 128 << 20}, Spec{})))
	must(t, New(r.dir, r.log).Change(soon(t), s, all, nil, nil))
	if memory, pids := g.memory().Total, g.number("pids", "pids.max", "pids.max"); memory != 64<<20 || pids != 50 {
		t.Errorf("memory %d, processes %d", memory, pids)
	}
}
