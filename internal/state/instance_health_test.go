package state

import (
	"testing"
)

func TestTmpfsFailoverNeedsUpgradedMembers(t *testing.T) {
	outdated, upgraded := clusterAtVersion(t, 4).s.View(), newCluster(t).s.View()
	shm := map[string]map[string]string{"shm": {"type": "disk", "source": "tmpfs:", "path": "/dev/shm"}}
	if before, after := outdated.findEscape("", nil, shm), upgraded.findEscape("", nil, shm); before == "" || after != "" {
		t.Errorf("the escape of a tmpfs is %q before the upgrade, and %q after it", before, after)
	}
}
