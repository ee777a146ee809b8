package runtime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestContainerHasUsersOfTheHost(t *testing.T) {
	r, s := newContainer(t)
	s.IDs = IDs{
		{Users: true, Groups: true, Outside: 2_000_000, Size: 1000}, {Users: true, Inside: 1000, Outside: 5000, Size: 1},
		{Groups: true, Inside: 1000, Outside: 2_001_000, Size: 1}, {Users: true, Groups: true, Inside: 1001, Outside: 2_001_001, Size: 64_535},
	}
	shared := t.TempDir()
	must(t, os.Chmod(shared, 0o755))
	must(t, os.Chown(shared, 5000, 5000))
	s.Mounts = []Mount{{Source: shared, Target: "/mnt"}}
	start(t, r, s)
	stdout, stderr, _ := run(t, r, s, Command{Args: []string{"sh", "-c", "cat /proc/self/uid_map && echo new > /mnt/new && echo told > /dev/stdout"}, User: 1000})
	if got := strings.Join(strings.Fields(stdout), " "); got != "0 2000000 1000 1000 5000 1 1001 2001001 64535 told" {
		t.Errorf("its users are %q: %s", got, stderr)
	}
	if b, err := os.ReadFile(filepath.Join(shared, "new")); string(b) != "new\n" {
		t.Errorf("the user that it shares with the host could not write: %q %v", b, err)
	}
}

func TestContainerNeverHasTheHostsRoot(t *testing.T) {
	for want, ids := range map[string]IDs{
		"the host's root":  {{Users: true, Groups: true, Outside: 1000, Size: 10}, {Users: true, Inside: 10, Size: 1}},
		"requires a range": {{Users: true, Groups: true, Inside: 1, Outside: 1000, Size: 10}},
	} {
		s := Spec{Hostname: "c1", Root: "/r", IDs: ids}
		if _, err := s.config("/c", hierarchies{}, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, expected %q", ids, err, want)
		}
	}
}
