package state

import (
	"testing"

	"incusd/api"
)

func TestInstancesOfARestrictedProjectDoNotOutliveOthers(t *testing.T) {
	t.Parallel()
	w := newTenant(t, map[string]string{"restricted": "true"})
	never := map[string]string{oomPriority: "-1000"}
	const text = `Use of low-level config "limits.memory.oom_priority" on instance "a" of project "shop" is forbidden`
	w.says(api.ProjectRestricted, text, KindInstanceCreate, addInstance("a", never))
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "shop", Name: "p", Config: never}})
	w.must(KindProjectUpdate, w.set(map[string]string{"restricted": "true", "restricted.containers.lowlevel": "allow"}))
	w.withInstances(addInstance("a", never))
}
