package instance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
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

// newVolumes creates custom volumes on the member of an instance, and collects the disks that attach them.
type newVolumes struct {
	// member is a client that targets the instance's member.
	member   *client.Client
	instance *api.Instance
	// pool is that of the root disk, and existing has its volumes on all members.
	pool     string
	existing map[string][]api.StorageVolume
	// size is the value of --volume-size.
	size    string
	created []createdVolume
	disks   []api.ConfigMap
	// pending says that an operation on the server may still attach the volumes, so that they must outlast a failure.
	pending bool
}

// A createdVolume has the size "" if it has got the default of its pool.
type createdVolume struct{ pool, name, size string }

func addVolumeSizeFlag(cmd *cobra.Command, size *string) {
	cmd.Flags().StringVar(size, "volume-size", "", "Limit each new volume to `SIZE`, such as 20GiB")
}

// memberOf returns a client that targets the member of an instance.
func memberOf(c *client.Client, i *api.Instance) *client.Client {
	if i.Location == "none" {
		return c
	}
	return c.WithTarget(i.Location)
}

// addVolumes calls add, which creates volumes and attaches them in one change. After a failure, it deletes the new volumes. The server
// refuses that if the change has taken effect after all.
func addVolumes(ctx context.Context, a *cli.App, c *client.Client, name, size string, add func(*newVolumes) error) error {
	i, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	v := &newVolumes{member: memberOf(c, i), instance: i, pool: rootDisk(i.ExpandedDevices)["pool"], size: size}
	if v.existing, err = volumesByName(ctx, c, v.pool); err != nil {
		return err
	}
	err = add(v)
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	for _, volume := range v.created {
		switch {
		case err != nil && !v.pending:
			if left := v.member.DeleteStorageVolume(ctx, volume.pool, volume.name); left != nil {
				a.Warnf("the new volume %q could not be deleted: %v", volume.name, left)
			}
		case volume.size != "":
			a.Infof("Storage volume %s created with size=%s", volume.name, volume.size)
		default:
			a.Infof("Storage volume %s created", volume.name)
		}
	}
	return err
}

// cleanupContext returns a context that outlasts an interrupt.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
}

func (v *newVolumes) attach(ctx context.Context, a *cli.App, c *client.Client) error {
	i, etag, err := c.Instance(ctx, v.instance.Name)
	if err != nil {
		return err
	}
	if instanceops.IsActive(i.StatusCode) { // its program has run without the volume
		return api.Errorf(api.Conflict, "Instance %q was started meanwhile", i.Name).WithHint("try again")
	}
	if i.Devices == nil {
		i.Devices = map[string]api.ConfigMap{}
	}
	v.addDevices(i.Devices, i.ExpandedDevices)
	ctx, cancel := cleanupContext(ctx) // a change that is still in progress would make the instance too busy to start or delete
	defer cancel()
	return instanceops.Put(ctx, a, c, i.Name, i.InstancePut, etag)
}

// addDevices calls addDevice for each disk.
func (v *newVolumes) addDevices(own, expanded map[string]api.ConfigMap) {
	for _, disk := range v.disks {
		addDevice(own, expanded, path.Base(disk["source"]), disk)
	}
}

func (v *newVolumes) create(ctx context.Context, pool, name, description string) error {
	if slices.ContainsFunc(v.created, func(c createdVolume) bool { return c.pool == pool && c.name == name }) {
		return nil
	}
	post := api.StorageVolumesPost{Name: name, Type: api.VolumeCustom}
	post.Description = description
	if v.size != "" {
		post.Config = api.ConfigMap{"size": v.size}
	}
	err := v.member.CreateStorageVolume(ctx, pool, post)
	if errors.Is(err, api.ProjectLimit) && v.size == "" { // under a disk limit, every volume needs a size
		post.Config = api.ConfigMap{"size": v.defaultSize(description)}
		err = v.member.CreateStorageVolume(ctx, pool, post)
	}
	if errors.Is(err, api.ProjectLimit) {
		return api.Errorf(api.ProjectLimit, "Cannot create the volume %q with size=%s: %v", name, post.Config["size"], err).
			WithHint("choose a smaller --volume-size; incus project info %s shows what is used", v.instance.Project)
	}
	if err != nil {
		return fmt.Errorf("create the volume %q: %w", name, err)
	}
	v.created = append(v.created, createdVolume{pool, name, post.Config["size"]})
	v.existing[name] = nil
	return nil
}

// defaultSize returns the size of the root disk, which suffices for any of its directories. Single files get at most 1GiB.
func (v *newVolumes) defaultSize(description string) string {
	size := cmp.Or(rootDisk(v.instance.ExpandedDevices)["size"], "10GiB")
	if bytes, _ := api.ParseSize(size); description == filesDescription && bytes > 1<<30 {
		return "1GiB"
	}
	return size
}

// addDisk creates the volume of a disk.
func (v *newVolumes) addDisk(ctx context.Context, disk api.ConfigMap) error {
	v.disks = append(v.disks, disk)
	return v.create(ctx, disk["pool"], disk["source"], "")
}

// unusedName returns a name for a new volume of the instance.
func (v *newVolumes) unusedName(purpose string) string {
	return unusedName(v.instance.Name+"-"+purpose, v.existing)
}

// filesDescription marks the volume that has an instance's single files, each at its path in the instance.
const filesDescription = "Configuration files and secrets"

// filesVolume returns the volume for single files. Unless the instance has one, it creates one: a volume that a deleted instance has
// left may have the only copy of a secret.
func (v *newVolumes) filesVolume(ctx context.Context) (string, error) {
	isOwn := func(volume api.StorageVolume) bool {
		isLocal := v.instance.Location == "none" || volume.Location == v.instance.Location
		return isLocal && volume.Description == filesDescription && len(volume.UsedBy) == 1
	}
	for _, disk := range v.instance.Devices {
		attached, _, _ := strings.Cut(disk["source"], "/")
		if disk["pool"] == v.pool && slices.ContainsFunc(v.existing[attached], isOwn) {
			return attached, nil
		}
	}
	name := v.unusedName("files")
	return name, v.create(ctx, v.pool, name, filesDescription)
}

// provide copies local files into the volume for single files, and adds a read-only disk for each.
func (v *newVolumes) provide(ctx context.Context, all []providedFile) error {
	if len(all) == 0 {
		return nil
	}
	volume, err := v.filesVolume(ctx)
	if err != nil {
		return err
	}
	files, err := file.OpenVolume(ctx, v.member, v.pool, volume)
	if err != nil {
		return err
	}
	defer files.Close()
	for _, f := range all {
		if err := files.Provide(f.source, f.target); err != nil {
			return err
		}
		disk := v.disk(volume+f.target, f.target)
		disk["readonly"] = "true"
		v.disks = append(v.disks, disk)
	}
	return nil
}

func (v *newVolumes) disk(source, mountPoint string) api.ConfigMap {
	return api.ConfigMap{"type": "disk", "pool": v.pool, "source": source, "path": mountPoint}
}

// volumesByName returns the custom volumes of a pool on all members. A name is unique only on one member.
func volumesByName(ctx context.Context, c *client.Client, pool string) (map[string][]api.StorageVolume, error) {
	if pool == "" {
		return nil, api.Errorf(api.BadRequest, "The instance has no root disk, whose pool its volumes could use").WithHint("add --storage POOL")
	}
	volumes, err := c.StorageVolumes(ctx, pool, false)
	if err != nil {
		return nil, fmt.Errorf("list the volumes of the pool %q: %w", pool, err)
	}
	byName := map[string][]api.StorageVolume{}
	for _, volume := range volumes {
		byName[volume.Name] = append(byName[volume.Name], volume)
	}
	return byName, nil
}

// addDevice adds a device to an instance's own and its expanded devices, under a name like base that replaces no other.
func addDevice(own, expanded map[string]api.ConfigMap, base string, device api.ConfigMap) {
	name := unusedName(base, expanded)
	own[name], expanded[name] = device, device
}

var notInName = regexp.MustCompile(`[^A-Za-z0-9_]+`)

// unusedName derives from any text a name for a device or a volume that is not a key of taken.
func unusedName[T any](text string, taken map[string]T) string {
	base := cmp.Or(strings.Trim(fmt.Sprintf("%.56s", notInName.ReplaceAllString(text, "-")), "-_"), "disk")
	for n, name := 2, base; ; n++ {
		if _, exists := taken[name]; !exists {
			return name
		}
		name = fmt.Sprint(base, "-", n)
	}
}
