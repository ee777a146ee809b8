package runtime

import (
	"slices"
	"testing"
)

func TestRunningContainerIsMeasured(t *testing.T) {
	r, s := newContainer(t)
	if all, err := r.Metrics(s.Name); err != nil || len(all) != 0 {
		t.Errorf("one that does not run: %v %v", all, err)
	}
	start(t, r, s)
	all, err := r.Metrics(s.Name)
	must(t, err)
	for _, name := range []string{"memory_MemTotal_bytes", "memory_MemAvailable_bytes", "procs_total", "cpu_effective_total", "boot_time_seconds"} {
		if n := slices.IndexFunc(all, func(m Metric) bool { return m.Name == name }); n < 0 || all[n].Value <= 0 {
			t.Errorf("%s is missing or 0", name)
		}
	}
	if !slices.ContainsFunc(all, func(m Metric) bool { return m.Name == "network_receive_bytes_total" && m.Labels[1] == "lo" }) {
		t.Error("the interface lo is missing")
	}
}
