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
