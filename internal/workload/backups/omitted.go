package backups

import (
	"fmt"
	"maps"
	"path"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// A backup never has the data of a host path. If the container can write there, the backup is incomplete until the disk is excluded.

// omittedDisks returns the sorted names of the disks that make the backup of an instance with these devices incomplete.
func omittedDisks(devices map[string]map[string]string) []string {
	return collect.Filter(slices.Sorted(maps.Keys(devices)), func(name string) bool {
		device := devices[name]
		isHostPath := device["type"] == "disk" && device["pool"] == "" && path.IsAbs(device["source"])
		isReadOnly, _ := api.ParseBool(device["readonly"])
		isAttached, _ := api.ParseBool(device["attached"])
		isWritable := !isReadOnly && !slices.Contains(api.ParseList(device["raw.mount.options"]), "ro")
		return isHostPath && isWritable && (isAttached || device["attached"] == "") && !state.ExcludesBackups(device)
	})
}

// OmittedDisks returns the disks that make the backups of a subject incomplete. A subject without backups or a schedule has none.
func OmittedDisks(view *state.View, p state.Subject) []string {
	if _, hasBackups := view.BackupStatus(p.ID); !hasBackups || p.Instance == nil || state.ExcludesBackups(p.Config) {
		return nil
	}
	_, devices := view.Expand(p.Instance)
	return omittedDisks(devices)
}

// stillOmitted returns the omitted disks of a backup that its instance has not excluded since.
func stillOmitted(view *state.View, b *Backup) []string {
	if len(b.OmittedDisks) == 0 {
		return nil
	}
	p, _ := view.FindByOrigin(b.Project, b.SubjectID)
	if p.Instance == nil {
		return b.OmittedDisks
	}
	_, devices := view.Expand(p.Instance)
	return collect.Filter(b.OmittedDisks, func(name string) bool { return !state.ExcludesBackups(devices[name]) })
}

// omissionWarnings returns a warning for each omitted disk and each excluded volume of an instance.
func omissionWarnings(view *state.View, i *state.Instance) (warnings []string) {
	_, devices := view.Expand(i)
	for _, name := range omittedDisks(devices) {
		warnings = append(warnings, fmt.Sprintf("the disk %+q of %+q is a host path, so the backup is incomplete; "+
			"move its data into a volume, or set %s=true on that disk", name, i.Name, api.BackupsExclude))
	}
	for _, attached := range view.AttachedVolumes(i) {
		if v, ok := view.Entity(attached.Parent); ok && !isIncluded(v) {
			const format = "the volume %+q of %+q has %s, and is not in the backup"
			warnings = append(warnings, fmt.Sprintf(format, v.Name, i.Name, api.BackupsExclude))
		}
	}
	return warnings
}
