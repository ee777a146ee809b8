package instance

import (
	"context"
	"fmt"
	"path"
	"slices"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

// A deleted instance leaves its volumes. A new instance of the same name must not get an empty volume in their place unasked.

// keptVolume returns an unused volume, on any member, with the name that "incus persist" gives to that of a directory.
func keptVolume(existing map[string][]api.StorageVolume, instance, dir string) (api.StorageVolume, bool) {
	namesakes := existing[unusedName[bool](instance+"-"+path.Base(dir), nil)]
	if n := slices.IndexFunc(namesakes, isUnused); n >= 0 {
		return namesakes[n], true
	}
	return api.StorageVolume{}, false
}

func isUnused(volume api.StorageVolume) bool { return len(volume.UsedBy) == 0 }

// describeKept returns a message about the result of keptVolume, and a hint with the choices.
func describeKept(i *api.Instance, volume api.StorageVolume, dir string) (message, hint string) {
	place, target := "", ""
	if i.Location != "none" {
		place, target = " on "+volume.Location, " --target "+volume.Location
	}
	pool, project := rootDisk(i.ExpandedDevices)["pool"], api.ProjectFlag(i.Project)
	use := "incus storage volume attach " + textfmt.ShellWords(pool, volume.Name, i.Name, dir) + project
	if volume.Location != i.Location && i.Location != "none" {
		use = "create the instance again with --volume " + textfmt.ShellWords(volume.Name+":"+dir)
	}
	return fmt.Sprintf("The unused volume %q%s may have earlier data of %q", volume.Name, place, dir),
		fmt.Sprintf("to use it: %s\n  to start afresh: incus storage volume rename %s NEW-NAME%s%s",
			use, textfmt.ShellWords(pool, volume.Name), target, project)
}

// warnOfKeptVolumes warns of the kept volumes for the VOLUMEs on a new instance's root disk, and returns those directories.
func warnOfKeptVolumes(ctx context.Context, a *cli.App, c *client.Client, i *api.Instance) (named []string) {
	dirs := slices.DeleteFunc(api.ParseList(i.Config[api.ApplicationVolumesKey]), func(dir string) bool { return diskAt(i, dir) != "" })
	if len(dirs) == 0 {
		return nil
	}
	existing, _ := volumesByName(ctx, c, rootDisk(i.ExpandedDevices)["pool"]) // after a failure, "incus persist" still checks
	for _, dir := range dirs {
		if volume, ok := keptVolume(existing, i.Name, dir); ok {
			message, hint := describeKept(i, volume, dir)
			a.Noticef("Warning: %s, which is now on the root disk.\nHint: %s", message, hint)
			named = append(named, dir)
		}
	}
	return named
}

// checkOtherPools refuses to create a volume whose pool the user has not named, if another pool has an unused one of that name.
func checkOtherPools(ctx context.Context, c *client.Client, disk api.ConfigMap) error {
	pools, err := c.Names(ctx, "storage-pools")
	if err != nil {
		return err
	}
	for _, pool := range slices.DeleteFunc(pools, func(pool string) bool { return pool == disk["pool"] }) {
		volumes, err := volumesByName(ctx, c, pool)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(volumes[disk["source"]], isUnused) {
			return api.Errorf(api.Conflict, "The volume %q is in the pool %q, and not in that of the root disk", disk["source"], pool).
				WithHint("to use it, write %[1]s/%[3]s; for a new, empty volume, write %[2]s/%[3]s", pool, disk["pool"], disk["source"])
		}
	}
	return nil
}
