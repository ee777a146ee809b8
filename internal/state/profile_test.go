package state

import (
	"slices"
	"testing"

	"incusd/api"
)

func TestImageKeepsAProfileThatIsRenamed(t *testing.T) {
	w := withImages(t)
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "old"}})
	i := imageRow("default", "b")
	i.Profiles = []string{"default", "old"}
	w.must(KindImageCreate, ImageCreate{Image: i, MemberID: "id1"})
	w.must(KindProfileRename, ProfileRename{Project: "default", Name: "old", NewName: "new"})
	if got, _ := w.s.View().Image("default", i.Fingerprint); !slices.Equal(got.Profiles, []string{"default", "new"}) {
		t.Errorf("it has the profiles %q", got.Profiles)
	}
}

func TestVolumeIsInUseWhenOnlyASubdirectoryIsMounted(t *testing.T) {
	w := host(t)
	w.must(KindEntityCreate, EntityCreate{ID: "v1", Kind: EntityVolume, Pool: "local", Project: "default", Name: "data", Type: "filesystem", MemberID: "id1"})
	c := container("i1", "c1")
	c.Instance.Devices["data"] = map[string]string{"type": "disk", "path": "/srv", "pool": "local", "source": "data/web/site"}
	w.must(KindInstanceCreate, c)
	w.refused(api.InUse, KindEntityDelete, EntityDelete{ID: "v1"})
}
