package state

import (
	"errors"
	"testing"

	"incusd/api"
)

func TestHealthKeysNeedUpgradedMembers(t *testing.T) {
	keys, outdated := map[string]string{api.HealthcheckTCP: "80"}, EmptyView(nil)
	if err := outdated.CheckHealthKeys(nil, keys); !errors.Is(err, api.UpgradeUnfinished) {
		t.Errorf("before the upgrade: %v", err)
	}
	if err := errors.Join(outdated.CheckHealthKeys(keys, keys), newCluster(t).s.View().CheckHealthKeys(nil, keys)); err != nil {
		t.Error(err)
	}
}

func TestProgramKeysAndTmpfsFailoverNeedUpgradedMembers(t *testing.T) {
	outdated, upgraded := clusterAtVersion(t, 4).s.View(), newCluster(t).s.View()
	for key, value := range map[string]string{
		api.ApplicationCommandKey: "serve", api.ApplicationEmptyVariablesKey: "A", "environment.A": "a\nb", api.HealthcheckCommand: `["true"]`,
	} {
		keys := map[string]string{key: value}
		if err := outdated.CheckProgramKeys(nil, keys); !errors.Is(err, api.UpgradeUnfinished) {
			t.Errorf("%s before the upgrade: %v", key, err)
		}
		if err := errors.Join(outdated.CheckProgramKeys(keys, keys), upgraded.CheckProgramKeys(nil, keys)); err != nil {
			t.Error(err)
		}
	}
	shm := map[string]map[string]string{"shm": {"type": "disk", "source": "tmpfs:", "path": "/dev/shm"}}
	if before, after := outdated.findEscape("", nil, shm), upgraded.findEscape("", nil, shm); before == "" || after != "" {
		t.Errorf("the escape of a tmpfs is %q before the upgrade, and %q after it", before, after)
	}
}
