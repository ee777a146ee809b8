package doctor

import (
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
)

// sharedVolumesOf returns the custom volumes that several instances may write to.
func sharedVolumesOf(view *state.View) (shared []findings.SharedVolume) {
	writers := map[string][]*state.Instance{}
	for _, i := range view.Instances("") {
		for _, id := range view.WritableVolumes(i) {
			writers[id] = append(writers[id], i)
		}
	}
	for _, volume := range view.Entities(state.EntityVolume) {
		if all := writers[volume.ID]; len(all) > 1 {
			p, _ := view.Subject(volume.ID)
			v := findings.SharedVolume{Volume: view.DescribeRecord(p)}
			for _, i := range all {
				p, _ := view.Subject(i.ID)
				v.Writers = append(v.Writers, view.DescribeRecord(p))
			}
			shared = append(shared, v)
		}
	}
	return shared
}
