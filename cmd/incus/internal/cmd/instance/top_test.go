package instance

import (
	"cmp"
	"slices"
	"testing"
)

func TestUsageIsParsedFromMetrics(t *testing.T) {
	got := parseUsage(`# HELP incus_x text
incus_uptime_seconds 5
incus_cpu_seconds_total{cpu="0",mode="system",name="c1",project="default",type="container"} 3
incus_cpu_seconds_total{cpu="0",mode="user",name="c1",project="default",type="container"} 5
incus_cpu_seconds_total{cpu="0",mode="idle",name="c1",project="default",type="container"} 100
incus_memory_MemTotal_bytes{name="c1",project="default",type="container"} 2e+09
incus_memory_MemAvailable_bytes{name="c1",project="default",type="container"} 1e+09
incus_filesystem_size_bytes{device="a, \"b\"",fstype="zfs",mountpoint="/",name="c1",project="default",type="container"} 100
incus_filesystem_free_bytes{device="a, \"b\"",fstype="zfs",mountpoint="/",name="c1",project="default",type="container"} 80
incus_filesystem_free_bytes{device="b",fstype="zfs",mountpoint="/srv",name="c1",project="default",type="container"} 7
incus_memory_MemTotal_bytes{name="c2",project="web",type="container"} 10
incus_procs_total{name="gone",project="web",type="container"} 10
# EOF
`)
	slices.SortFunc(got, func(a, b instanceUsage) int { return cmp.Compare(a.name, b.name) })
	want := []instanceUsage{
		{project: "default", name: "c1", cpu: 8, memory: 1e9, disk: 20, running: true},
		{project: "web", name: "c2", memory: 10, disk: -1, running: true},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v", got)
	}
}
