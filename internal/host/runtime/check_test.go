package runtime

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckRefusesWhatTheHostCannotEnforce(t *testing.T) {
	pi := hierarchies{v2: "/x", v2Controllers: []string{"cpu", "pids"}}
	for want, s := range map[string]Spec{
		"<nil>":                    {Limits: Limits{Processes: 9}, Environment: map[string]string{"KEY": "two\nlines"}},
		"cannot limit memory":      {Limits: Limits{Memory: 128 << 20}},
		"cannot limit disk I/O":    {Limits: Limits{Disks: Throttles(map[string]Rates{"0:0": {ReadOps: 1}})}},
		"cannot limit the CPU set": {Limits: Limits{CPUCount: 1}},
		"has no CPU 60000":         {Limits: Limits{CPUs: "60000"}},
		"NUMA node 999":            {Limits: Limits{CPUNodes: "999"}},
		"requires a CGroupV1":      {CgroupVersion: "v1"},
	} {
		s.Privileged, s.Raw = true, "lxc.apparmor.profile = unconfined"
		if err := s.check(pi); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
