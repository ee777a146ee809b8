package hostcheck

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
)

func TestIDRangesAndAppArmor(t *testing.T) {
	const enabled = "sys/module/apparmor/parameters/enabled"
	for _, c := range []struct{ file, text, want string }{
		{"etc/subuid", "alice:100000:65536", "[]"},
		{"etc/subuid", "alice:1000000:65536", "make `root:1065536:1000000000` the only line"},
		{"etc/subgid", "root:500000:10", "do not give root the same range"},
		{"proc/self/uid_map", "0 100000 65536", "do not all exist"},
		{"proc/sys/user/max_user_namespaces", "0\n", "user namespaces are disabled"},
		{enabled, "N\n", "AppArmor is disabled"},
		{enabled, "", "the kernel has no AppArmor"},
		{"sbin/apparmor_parser", "not executable", "apparmor_parser is missing"},
	} {
		root := fstest.MapFS{"proc/self/uid_map": {Data: []byte("0 0 4294967295")}, enabled: {Data: []byte("Y\n")}, "sbin/apparmor_parser": {Mode: 0o755}}
		root[c.file] = &fstest.MapFile{Data: []byte(c.text)}
		if got := fmt.Sprint(append(checkIDs(root, idRange{1e6, 1e9}), checkAppArmor(root)...)); !strings.Contains(got, c.want) {
			t.Errorf("%s = %q: %s, want %s", c.file, c.text, got, c.want)
		}
	}
}

func FuzzSuggestedRangeIsFree(f *testing.F) {
	f.Add("a:1000000:5\n# b:1:1\nc:2000000:70000", "0 0 4294967295")
	f.Fuzz(func(t *testing.T, subuid, idMap string) {
		_, taken := parseDelegations(subuid)
		free, ok := freeRange(parseIDMap(idMap), taken)
		for _, d := range taken {
			if ok && d.overlaps(free) {
				t.Errorf("%s overlaps %s", free, d.idRange)
			}
		}
	})
}
