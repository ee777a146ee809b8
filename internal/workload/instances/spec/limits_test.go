package spec

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/internal/host/runtime"
)

func TestLimitsAreReadAsInIncus(t *testing.T) {
	for _, c := range []struct {
		config map[string]string
		want   runtime.Limits
	}{
		{nil, runtime.Limits{}},
		{map[string]string{"limits.memory": "512MiB", "limits.processes": "50"}, runtime.Limits{Memory: 512 << 20, Processes: 50}},
		{map[string]string{"limits.memory": "50%", "limits.memory.enforce": "soft"}, runtime.Limits{Memory: runtime.Memory() / 100 * 50, SoftMemory: true}},
		{map[string]string{"limits.memory": "1MiB", "limits.memory.enforce": "hard", "limits.memory.swap": "true"}, runtime.Limits{Memory: 1 << 20}},
		{map[string]string{"limits.memory.swap": "false"}, runtime.Limits{Swap: -1}},
		{map[string]string{"limits.memory.swap": "2MiB"}, runtime.Limits{Swap: 2 << 20}},
		{map[string]string{"limits.hugepages.2MB": "4MiB", "limits.hugepages.1GB": "0"}, runtime.Limits{HugePages: [4]int64{0, 0, 4 << 20, -1}}},
		{map[string]string{"limits.disk.priority": "7"}, runtime.Limits{DiskWeight: 700}},
		{map[string]string{"limits.disk.priority": "0"}, runtime.Limits{DiskWeight: 10}},
		{map[string]string{"limits.cpu": "2"}, runtime.Limits{CPUCount: 2}},
		{map[string]string{"limits.cpu": "1,3-4", "limits.cpu.nodes": "balanced"}, runtime.Limits{CPUs: "1,3-4", CPUNodes: "balanced"}},
		{map[string]string{"limits.cpu.allowance": "50%", "limits.cpu.priority": "5"}, runtime.Limits{CPUWeight: 45}},
		{map[string]string{"limits.cpu.allowance": "25ms/100ms"}, runtime.Limits{CPUWeight: 100, CPUQuota: 25000, CPUPeriod: 100000}},
	} {
		if got, err := limits(c.config); err != nil || got != c.want {
			t.Errorf("%v: %+v, %v", c.config, got, err)
		}
	}
	for _, key := range []string{"limits.memory", "limits.memory.swap", "limits.processes", "limits.disk.priority"} {
		if _, err := limits(map[string]string{key: "-"}); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s that cannot be read: %v", key, err)
		}
	}
}

func TestUnsupportedProtectionsBlockTheStart(t *testing.T) {
	for _, key := range []string{"security.selinux.type", "security.syscalls.deny_compat"} {
		if err := rejectUnsupported(map[string]string{"user.x": "1", key: "yes"}); !errors.Is(err, api.NotImplemented) || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v", key, err)
		}
	}
	if err := rejectUnsupported(map[string]string{"limits.memory": "1GiB", "security.nesting": "true", "security.syscalls.deny_compat": "no", "raw.lxc": "x"}); err != nil {
		t.Error(err)
	}
}

func TestCredentialsAreReadAsTextAndAsBase64(t *testing.T) {
	got, err := credentials(map[string]string{"systemd.credential.a": "text", "systemd.credential-binary.b": "AAE=", "user.c": "x"})
	if diff := cmp.Diff(map[string][]byte{"a": []byte("text"), "b": {0, 1}}, got); diff != "" || err != nil {
		t.Error(err, diff)
	}
	if _, err := credentials(map[string]string{"systemd.credential-binary.b": "?"}); err == nil || !strings.Contains(err.Error(), "binary.b") {
		t.Error(err)
	}
}
