package runtime

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFailedStartInsideAContainerNamesTheRealCause(t *testing.T) {
	file := filepath.Join(t.TempDir(), "lxc.log")
	log := "lxc-start c1 1 ERROR    cgroup2_devices - a.c:load:332 - Operation not permitted - Failed to load bpf program: (null)\n" +
		"lxc-start c1 2 ERROR    conf - conf.c:write:3524 - Failed to write uid mapping\n"
	if err := os.WriteFile(file, []byte(log), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := firstError(file); got != "Failed to write uid mapping" {
		t.Errorf("got %q", got)
	}
}
