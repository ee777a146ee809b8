package spec

import (
	"testing"

	"incusd/internal/host/runtime"
)

func TestSyscallKeysAcceptLegacyNames(t *testing.T) {
	for _, c := range []struct {
		config map[string]string
		want   runtime.Syscalls
		fails  bool
	}{
		{map[string]string{"security.syscalls.deny": "mount", "security.syscalls.deny_default": "true"}, runtime.Syscalls{Deny: "mount"}, false},
		{map[string]string{"security.syscalls.blacklist": "mount", "security.syscalls.blacklist_default": "no"}, runtime.Syscalls{Deny: "mount", Unusual: true}, false},
		{map[string]string{"security.syscalls.whitelist": "read"}, runtime.Syscalls{Allow: "read"}, false},
		{map[string]string{"raw.seccomp": "2"}, runtime.Syscalls{Profile: "2"}, false},
		{map[string]string{"raw.seccomp": "2", "security.syscalls.deny": "mount"}, runtime.Syscalls{}, true},
		{map[string]string{"security.syscalls.allow": "read", "security.syscalls.deny": "mount"}, runtime.Syscalls{}, true},
	} {
		got, err := syscalls(c.config)
		if (err != nil) != c.fails || err == nil && got != c.want {
			t.Errorf("%v: %+v, %v", c.config, got, err)
		}
	}
}
