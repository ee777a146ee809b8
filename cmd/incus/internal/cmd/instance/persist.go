package instance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/file"
	"incusd/cmd/incus/internal/instanceops"
)

// persistTimeout bounds the wait for the stop, and that for the start, which copies the directories.
const persistTimeout = time.Hour

func persistCommand(a *cli.App) *cobra.Command {
	var size string
	cmd := &cobra.Command{
		Use: "persist [<remote>:]<instance> <path>...", Short: "Move directories of an application container into volumes",
		Long: "Move directories of an application container into volumes, so that updates keep them.\n\n" +
			"Each directory gets a new volume in the pool of the root disk. Single files share one volume.\n" +
			"A running container is stopped during the copy.",
		Example:           "  incus persist grafana /var/lib/grafana",
		Args:              cli.ArgsRange(2, -1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.ConnectInstance(args[0])
			if err != nil {
				return err
			}
			return persist(cmd.Context(), a, c, name, size, args[1:])
		},
	}
	addVolumeSizeFlag(cmd, &size)
	return cmd
}

// persist leaves the originals on the root disk, hidden by the new disks, so no failure loses a file.
func persist(ctx context.Context, a *cli.App, c *client.Client, name, size string, paths []string) error {
	i, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	if err := checkPersistable(i, paths); err != nil {
		return err
	}
	dirs, files, err := splitByType(ctx, c, i, paths)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if mayHoldProgram(i, dir) {
			a.Warnf("%q may contain the program. The volume hides that directory of later images, so updates will not replace "+
				"its files. To undo this, remove the disk with incus config device remove, and persist only the data", dir)
		} else if dir == "/etc" {
			a.Warnf("the volume hides %q of later images, so updates will not replace its users, CA certificates or defaults", dir)
		}
	}
	stopRequested := false
	defer cli.SurviveHangup()()
	err = addVolumes(ctx, a, c, name, size, func(v *newVolumes) error {
		for _, dir := range dirs {
			if err := v.addDisk(ctx, v.disk(v.unusedName(path.Base(dir)), dir)); err != nil {
				return err
			}
		}
		if instanceops.IsActive(i.StatusCode) {
			stopRequested = true
			if err := stopForCopy(ctx, a, c, name); err != nil {
				return err
			}
		}
		return copyFiles(ctx, c, v, files)
	})
	if stopRequested {
		return startAfterCopy(ctx, a, c, i, err)
	}
	if err != nil || len(dirs) == 0 {
		return err
	}
	op, err := c.SeedInstanceVolumes(ctx, name)
	if err = a.Await(ctx, c, op, err); err != nil {
		a.Warnf("the volumes are attached, but the copy has not finished. Do not write to them before the next start, which completes it")
	}
	return err
}

// stopForCopy stops an instance. An interrupt takes effect only afterwards: the server would finish the stop in any case, and
// accepts no start until then.
func stopForCopy(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	defer context.AfterFunc(ctx, func() {
		a.Noticef("Waiting for %s to stop, to start it again. A second interrupt leaves it stopped.", name)
	})()
	waiting, cancel := context.WithTimeout(context.WithoutCancel(ctx), persistTimeout)
	defer cancel()
	if err := instanceops.SetState(waiting, a, c, name, api.InstanceStatePut{Action: "stop"}); err != nil {
		return err
	}
	return ctx.Err()
}

// startAfterCopy starts an instance again, also after an interrupt or a failure, which it adds to its result.
func startAfterCopy(ctx context.Context, a *cli.App, c *client.Client, i *api.Instance, failure error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), persistTimeout)
	defer cancel()
	if now, _, err := c.Instance(ctx, i.Name); err == nil && instanceops.IsActive(now.StatusCode) { // as after a failed stop
		return failure
	}
	err := instanceops.SetState(ctx, a, c, i.Name, api.InstanceStatePut{Action: "start"})
	if err != nil {
		a.Warnf("%s may still be stopped; to start it: %s", i.Name, startCommandOf(i))
	}
	return errors.Join(failure, err)
}

func startCommandOf(i *api.Instance) string {
	return "incus start " + i.Name + api.ProjectFlag(i.Project)
}

func checkPersistable(i *api.Instance, paths []string) error {
	switch {
	case !api.IsApplication(i.Config):
		return api.Errorf(api.BadRequest, "Instance %q is a system container, which keeps its root disk", i.Name).
			WithHint("to add a volume, see incus storage volume attach")
	case i.Ephemeral && instanceops.IsActive(i.StatusCode):
		return api.Errorf(api.BadRequest, "Instance %q is ephemeral, so the stop would delete it", i.Name).
			WithHint("set ephemeral to false with incus config edit")
	}
	for _, name := range paths {
		top, _, _ := strings.Cut(path.Join("/", name)[1:], "/")
		if !path.IsAbs(name) || slices.Contains([]string{"", "dev", "proc", "sys"}, top) {
			return api.Errorf(api.BadRequest, "Invalid path %q", name).WithHint("use an absolute path on the root disk, such as /var/lib/app")
		}
		if disk := diskAt(i, name); disk != "" {
			err := api.Errorf(api.BadRequest, "%q is already on the disk %q", name, disk)
			if !instanceops.IsActive(i.StatusCode) {
				return err.WithHint("the instance is stopped; a start completes an interrupted copy: %s", startCommandOf(i))
			}
			return err.WithHint("see incus config device show %s", i.Name)
		}
	}
	return nil
}

// checkLinks refuses a path that is on another disk by way of a symbolic link. A new volume would hide the files of that disk.
func checkLinks(root file.Session, i *api.Instance, name, target string) error {
	for _, disk := range slices.Sorted(maps.Keys(i.ExpandedDevices)) {
		device := i.ExpandedDevices[disk]
		if device["type"] != "disk" {
			continue
		}
		point, err := root.Resolve(device["path"])
		if err != nil {
			return err
		}
		if point != "/" && isWithin(target, point) {
			return api.Errorf(api.BadRequest, "%q is already on the disk %q, through a symbolic link", name, disk).
				WithHint("see incus config device show %s", i.Name)
		}
	}
	return checkPersistable(i, []string{target})
}

// mayHoldProgram reports whether a directory that is no VOLUME contains a system directory for programs, the working directory,
// or a path of the entry point.
func mayHoldProgram(i *api.Instance, dir string) bool {
	if slices.Contains(api.ParseList(i.Config[api.ApplicationVolumesKey]), dir) {
		return false
	}
	cwd := path.Join("/", i.ExpandedConfig["oci.cwd"])
	places := []string{cwd, "/app", "/bin", "/lib", "/opt", "/sbin", "/usr/bin", "/usr/lib", "/usr/sbin", "/usr/local/bin", "/usr/local/lib"}
	words := strings.Fields(i.ExpandedConfig["oci.entrypoint"])
	for _, word := range words[:min(len(words), 3)] { // as in "java -jar FILE"; later arguments often name the data
		word = strings.Trim(word, `"'`)
		if !path.IsAbs(word) {
			word = path.Join(cwd, word)
		}
		places = append(places, path.Dir(word))
	}
	return slices.ContainsFunc(places, func(place string) bool { return isWithin(place, dir) })
}

// splitByType returns the directories and the regular files among paths, except those within one of the directories.
func splitByType(ctx context.Context, c *client.Client, i *api.Instance, paths []string) (dirs, files []string, err error) {
	root, err := file.OpenInstance(ctx, c, i.Name)
	if err != nil {
		return nil, nil, err
	}
	defer root.Close()
	names := map[string]string{} // by the path without symbolic links
	for _, name := range paths {
		name = path.Clean(name)
		target, err := root.Resolve(name)
		if err != nil {
			return nil, nil, err
		}
		names[target] = cmp.Or(names[target], name)
	}
	targets := slices.Sorted(maps.Keys(names))
	for n, target := range targets {
		name := names[target]
		if err := checkLinks(root, i, name, target); err != nil {
			return nil, nil, err
		}
		info, err := root.Stat(name)
		switch {
		case slices.ContainsFunc(targets[:n], func(other string) bool { return isWithin(target, other) }):
		case slices.Contains(api.ParseList(i.Config[api.ApplicationVolumesKey]), name): // it need not exist yet
			dirs = append(dirs, name)
		case err != nil:
			return nil, nil, err
		case info.IsDir():
			dirs = append(dirs, name)
		case info.Mode().IsRegular():
			files = append(files, name)
		default:
			return nil, nil, api.Errorf(api.BadRequest, "%q is neither a directory nor a regular file", name).WithHint("name its directory")
		}
	}
	return dirs, files, nil
}

// copyFiles copies files of the root disk into the volume for single files, and adds a disk for each.
func copyFiles(ctx context.Context, c *client.Client, v *newVolumes, names []string) error {
	if len(names) == 0 {
		return nil
	}
	root, err := file.OpenInstance(ctx, c, v.instance.Name)
	if err != nil {
		return err
	}
	defer root.Close()
	volume, files, err := v.openFiles(ctx)
	if err != nil {
		return err
	}
	defer files.Close()
	for _, name := range names {
		if err := files.CopyFrom(root, name); err != nil {
			return err
		}
		v.disks = append(v.disks, v.disk(volume+name, name))
	}
	return nil
}
