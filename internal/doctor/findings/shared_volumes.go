package findings

import (
	"fmt"

	"incusd/api"
)

// A SharedVolume is a custom volume with the instances that may write to it.
type SharedVolume struct {
	Volume  api.RecordWithoutData
	Writers []api.RecordWithoutData
}

// sharedVolumes lists the volumes with several writers. They are notices, because sharing may be intended.
func (d *diagnosis) sharedVolumes() {
	for _, v := range d.SharedVolumes {
		var members []string
		if d.Clustered {
			members = []string{v.Volume.Location}
		}
		d.add(api.SeverityNotice, VolumeShared, members, fmt.Sprintf("The %s has several writers: %s", v.Volume, listRecords(v.Writers)),
			"unless their programs are made for that, give each its own with `incus storage volume copy POOL/VOLUME POOL/INSTANCE-VOLUME` "+
				"and `incus config device set INSTANCE DEVICE source=INSTANCE-VOLUME`, or set readonly=true on the device")
	}
}
