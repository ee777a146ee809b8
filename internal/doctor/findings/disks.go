package findings

import (
	"fmt"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

func (d *diagnosis) disks() {
	for _, m := range d.reported() {
		d.diskHangs(m, m.Report.Disk)
		d.diskSpace(m, m.Report.Disk)
	}
}

func (d *diagnosis) diskHangs(m Member, disk api.MemberDisk) {
	if stalled := milliseconds(disk.StalledMS); stalled > hangingWrite && !disk.Full { // a write waits for space on a full disk
		d.add(api.SeverityError, DiskHangs, []string{m.Name},
			fmt.Sprintf("A write to the disk of %s has been blocked for %s", m.Name, textfmt.RoughDuration(stalled)),
			fmt.Sprintf("on %s, check the disk for errors and stalls (dmesg, iostat -x 1)", m.Name))
	}
}

func (d *diagnosis) diskSpace(m Member, disk api.MemberDisk) {
	if disk.TotalBytes == 0 {
		return
	}
	below := func(bytes uint64, percent float64) bool {
		return disk.FreeBytes < bytes && float64(disk.FreeBytes)*100 < percent*float64(disk.TotalBytes)
	}
	left := fmt.Sprintf("%d MiB of %d MiB are free", disk.FreeBytes>>20, disk.TotalBytes>>20)
	next := fmt.Sprintf("free space on the disk of %s's state directory (du -xh, df -i): stop the instance that fills it; "+
		"then enlarge the disk, or delete unused images, or files with incus file delete on that host", m.Name)
	switch {
	case disk.Full && !below(fullBytes, fullPercent):
		d.add(api.SeverityError, DiskFull, []string{m.Name},
			fmt.Sprintf("The disk of %s is out of blocks, inodes or quota: %s", m.Name, left), next)
	case below(fullBytes, fullPercent):
		d.add(api.SeverityError, DiskFull, []string{m.Name}, fmt.Sprintf("The disk of %s is full: %s", m.Name, left), next)
	case below(lowBytes, lowPercent):
		d.add(api.SeverityWarning, DiskLow, []string{m.Name}, fmt.Sprintf("The disk of %s is nearly full: %s", m.Name, left), next)
	}
}
