package runtime

import "testing"

func TestNewDefaultModeDoesNotReplaceAMountedTmpfs(t *testing.T) {
	tmpfs := func(disk MemoryDisk) []part { return []part{Mount{Target: "/tmp", Memory: &disk}} }
	for next, want := range map[MemoryDisk]int{{Mode: 0o755, Public: true}: 0, {Mode: 0o700}: 2} {
		if got := steps(tmpfs(MemoryDisk{Mode: 0o755}), tmpfs(next)); len(got) != want {
			t.Errorf("%+v takes the steps %v", next, got)
		}
	}
}
