package network

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

func TestDNSMasqWithAReplacedLibraryIsNotAdopted(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	mappings, err := exec.Command("cat", "/proc/self/maps").Output()
	must(t, err)
	libc, libraries := string(regexp.MustCompile(`/\S+/libc\.so\.6`).Find(mappings)), t.TempDir()
	if libc == "" {
		t.Skip("the host has no glibc")
	}
	must(t, exec.Command("cp", libc, libraries).Run())
	t.Setenv("LD_LIBRARY_PATH", libraries)
	pair(t, "stale1", "stale2")
	n := bridge("stale0", map[string]string{"ipv4.address": "10.63.0.1/24", "bridge.external_interfaces": "stale1"})
	create(t, m, n)
	restart := func() []int {
		must(t, m.Detach())
		m = newTestManager(t, m.cfg.Dir, "c1")
		must(t, m.Start(t.Context(), n))
		pids, err := processesWith(m.leaseArg(n))
		must(t, err)
		return pids
	}
	before := restart()
	if again := restart(); !slices.Equal(again, before) {
		t.Fatalf("with its library intact, the processes were %v and are %v", before, again)
	}
	must(t, os.Remove(filepath.Join(libraries, "libc.so.6")))
	if after := restart(); len(after) != 1 || slices.Equal(after, before) {
		t.Errorf("the processes were %v and are %v", before, after)
	}
}
