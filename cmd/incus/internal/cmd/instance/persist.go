package instance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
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

func persistCommand(a *cli.App) *cobra.Command {
	var size string
	cmd := &cobra.Command{
		Use: "persist [<remote>:]<instance> <path>...", Short: "Move directories of a container into volumes",
		Long: "Move directories of a container into volumes, so that updates and rebuilds keep them.\n\n" +
			"Each directory gets a new volume in the pool of the root disk. Single files share one volume.\n" +
			"A running container is stopped during the copy.",
		Example:           "  incus persist grafana /var/lib/grafana",
		Args:              cli.ArgsRange(2, -1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, paths []string) error {
			return persist(ctx, a, c, name, size, paths)
		}),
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
		if !api.IsApplication(i.Config) {
			break // it gets no updates
		}
		if mayHoldProgram(i, dir) {
			a.Warnf("%q may contain the program. The volume hides that directory of later images, so updates will not replace "+
				"its files. To undo this, remove the disk with incus config device remove, and persist only the data", dir)
		} else if dir == "/etc" {
			a.Warnf("the volume hides %q of later images, so updates will not replace its users, CA certificates or defaults", dir)
		}
	}
	post, err := persistRequest(ctx, c, i, size, dirs, files)
	if err != nil {
		return err
	}
	op, err := c.PersistInstanceFiles(ctx, name, post)
	if err != nil {
		return err
	}
	if _, err := a.Wait(ctx, c, op, "Persisting "+name); err != nil {
		return err
	}
	reportNewVolumes(ctx, a, c, post.NewVolumes)
	if !instanceops.IsActive(i.StatusCode) {
		return nil
	}
	return checkStillRunning(ctx, c, i)
}

// restartWatch is how long persist watches the restarted program.
const restartWatch = 2 * time.Second

// checkStillRunning fails if the program exits soon after its restart, as an entry script does that cannot replace a mount point.
func checkStillRunning(ctx context.Context, c *client.Client, i *api.Instance) error {
	first, err := c.InstanceFull(ctx, i.Name)
	if err != nil {
		return err
	}
	select {
	case <-time.After(restartWatch):
	case <-ctx.Done():
	}
	second, err := c.InstanceFull(ctx, i.Name)
	if err != nil {
		return err
	}
	if first.State == nil || second.State == nil {
		return api.Errorf(api.MemberOffline, "The files are in the volumes, but the state of %q is unknown", i.Name).WithHint("see incus list")
	}
	if instanceops.IsActive(second.StatusCode) && second.State.PID == first.State.PID {
		return nil
	}
	return api.Errorf(api.Conflict, "The files are in the volumes, but the program of %q has exited after its restart", i.Name).
		WithHint("see incus console %s --show-log%s. If the program replaces a persisted path, remove that disk with "+
			"incus config device remove, and persist the parent directory", i.Name, api.ProjectFlag(i.Project))
}

func startCommandOf(i *api.Instance) string {
	return "incus start " + i.Name + api.ProjectFlag(i.Project)
}

func checkPersistable(i *api.Instance, paths []string) error {
	for _, name := range paths {
		top, _, _ := strings.Cut(path.Join("/", name)[1:], "/")
		if !path.IsAbs(name) || slices.Contains([]string{"", "dev", "proc", "sys"}, top) {
			return api.Errorf(api.BadRequest, "Invalid path %q", name).WithHint("use an absolute path on the root disk, such as /var/lib/app")
		}
		if disk := diskAt(i, name); disk != "" {
			err := api.Errorf(api.BadRequest, "%q is already on the disk %q", name, disk)
			if !instanceops.IsActive(i.StatusCode) {
				return err.WithHint("the instance is stopped; a start fills an empty volume: %s", startCommandOf(i))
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
		if point != "/" && file.IsWithin(target, point) {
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
	return slices.ContainsFunc(places, func(place string) bool { return file.IsWithin(place, dir) })
}

// splitByType returns the directories and the regular files among paths, except those within one of the directories. It resolves
// symbolic links, because the next image may lack a link that an entry script has created.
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
		case slices.ContainsFunc(targets[:n], func(other string) bool { return file.IsWithin(target, other) }):
		case slices.Contains(api.ParseList(i.Config[api.ApplicationVolumesKey]), name): // it need not exist yet
			dirs = append(dirs, target)
		case err != nil:
			return nil, nil, err
		case info.IsDir():
			dirs = append(dirs, target)
		case info.Mode().IsRegular():
			files = append(files, target)
		default:
			return nil, nil, api.Errorf(api.BadRequest, "%q is neither a directory nor a regular file", name).WithHint("name its directory")
		}
	}
	return dirs, files, nil
}

// persistRequest returns the request with a volume for each directory, and one for all files.
func persistRequest(ctx context.Context, c *client.Client, i *api.Instance, size string, dirs, files []string) (
	post api.InstancePersistPost, err error) {
	plan := &diskPlan{pool: rootDisk(i.ExpandedDevices)["pool"], size: size}
	if plan.existing, err = volumesByName(ctx, c, plan.pool); err != nil {
		return post, err
	}
	for _, dir := range dirs {
		if volume, ok := keptVolume(plan.existing, i.Name, dir); ok {
			message, hint := describeKept(i, volume, dir)
			return post, api.Errorf(api.Conflict, "%s", message).WithHint("%s", hint)
		}
		plan.addDisk(plan.addUnusedVolume(i.Name+"-"+path.Base(dir), "").Name, dir)
	}
	if err := plan.addFileDisks(ctx, c, i, files); err != nil {
		return post, err
	}
	post = api.InstancePersistPost{Devices: map[string]api.ConfigMap{}, NewVolumes: plan.volumes}
	plan.addDevices(post.Devices, maps.Clone(i.ExpandedDevices))
	if len(post.NewVolumes) == 0 {
		return post, nil
	}
	return post, requireParts(ctx, c)
}

// addFileDisks adds a disk for each file. Unless the instance has a volume for single files, it adds one: a volume that a deleted
// instance has left may have the only copy of a secret.
func (p *diskPlan) addFileDisks(ctx context.Context, c *client.Client, i *api.Instance, files []string) error {
	if len(files) == 0 {
		return nil
	}
	volume := p.filesVolumeOf(i)
	if volume == "" {
		volume = p.addUnusedVolume(i.Name+"-files", filesDescription).Name
		for _, name := range files {
			p.addDisk(volume+name, name)
		}
		return nil
	}
	session, err := file.OpenVolume(ctx, memberOf(c, i), p.pool, volume)
	if err != nil {
		return err
	}
	defer session.Close()
	for _, name := range files {
		unused, err := unusedPath(session, name)
		if err != nil {
			return err
		}
		p.addDisk(volume+unused, name)
	}
	return nil
}

// filesVolumeOf returns the volume for single files that only the instance uses; nothing if there is none.
func (p *diskPlan) filesVolumeOf(i *api.Instance) string {
	isOwn := func(volume api.StorageVolume) bool {
		isLocal := i.Location == "none" || volume.Location == i.Location
		return isLocal && volume.Description == filesDescription && len(volume.UsedBy) == 1
	}
	for _, disk := range i.Devices {
		attached, _, _ := strings.Cut(disk["source"], "/")
		if disk["pool"] == p.pool && slices.ContainsFunc(p.existing[attached], isOwn) {
			return attached
		}
	}
	return ""
}

// unusedPath returns name, with a number if the volume has that file. The file of a removed disk may have the only copy of its changes.
func unusedPath(volume file.Session, name string) (string, error) {
	candidate := name
	for n := 2; ; n++ {
		_, err := volume.Stat(candidate)
		if errors.Is(err, fs.ErrNotExist) {
			return candidate, nil
		}
		if err != nil {
			return "", err
		}
		candidate = fmt.Sprintf("%s-%d", name, n)
	}
}
