package instance

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/file"
	"incusd/cmd/incus/internal/instanceops"
)

// newVolumes creates custom volumes on the member of a stopped instance, and collects the disks that attach them.
type newVolumes struct {
	// member is a client that targets the instance's member.
	member   *client.Client
	instance *api.Instance
	// pool is that of the root disk, and existing has its volumes on all members.
	pool     string
	existing map[string]api.StorageVolume
	created  []instanceops.Volume
	disks    []api.ConfigMap
}

// addVolumes calls prepare, and then attaches all its disks in one change. After a failure, it deletes the volumes that it has
// created. The server refuses that if the change has taken effect after all.
func addVolumes(ctx context.Context, a *cli.App, c *client.Client, name string, prepare func(*newVolumes) error) error {
	i, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	v := &newVolumes{member: c, instance: i, pool: rootPool(i.ExpandedDevices)}
	if i.Location != "none" {
		v.member = c.WithTarget(i.Location)
	}
	if v.existing, err = volumesByName(ctx, c, v.pool); err != nil {
		return err
	}
	if err = prepare(v); err == nil {
		err = cli.RetryOnConflict(func() error { return v.attach(ctx, a, c) })
	}
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	for _, volume := range v.created {
		if err == nil {
			a.Infof("Storage volume %s created", volume.Name)
		} else if left := v.member.DeleteStorageVolume(ctx, volume.Pool, volume.Name); left != nil {
			a.Warnf("the new volume %q could not be deleted: %v", volume.Name, left)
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
	if instanceops.IsActive(i.StatusCode) { // only a start fills an empty volume
		return api.Errorf(api.Conflict, "Instance %q was started meanwhile", i.Name).WithHint("try again")
	}
	if i.Devices == nil {
		i.Devices = map[string]api.ConfigMap{}
	}
	for _, disk := range v.disks {
		addDevice(i.Devices, i.ExpandedDevices, path.Base(disk["source"]), disk)
	}
	return instanceops.Put(ctx, a, c, i.Name, i.InstancePut, etag)
}

func (v *newVolumes) create(ctx context.Context, pool, name, description string) error {
	volume := instanceops.Volume{Pool: pool, Name: name}
	if slices.Contains(v.created, volume) {
		return nil
	}
	post := api.StorageVolumesPost{Name: name, Type: api.VolumeCustom}
	post.Description = description
	if err := v.member.CreateStorageVolume(ctx, pool, post); err != nil {
		return fmt.Errorf("create the volume %q: %w", name, err)
	}
	v.created = append(v.created, volume)
	v.existing[name] = api.StorageVolume{}
	return nil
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

// openFiles opens the volume for single files. Unless the instance has one, it creates one: a volume that a deleted instance has
// left may have the only copy of a secret.
func (v *newVolumes) openFiles(ctx context.Context) (name string, files file.Session, err error) {
	for _, disk := range v.instance.Devices {
		attached, _, _ := strings.Cut(disk["source"], "/")
		if volume := v.existing[attached]; disk["pool"] == v.pool && volume.Description == filesDescription && len(volume.UsedBy) == 1 {
			name = attached
		}
	}
	if name == "" {
		name = v.unusedName("files")
		if err := v.create(ctx, v.pool, name, filesDescription); err != nil {
			return "", files, err
		}
	}
	files, err = file.OpenVolume(ctx, v.member, v.pool, name)
	return name, files, err
}

// provide copies local files into the volume for single files, and adds a read-only disk for each.
func (v *newVolumes) provide(ctx context.Context, all []providedFile) error {
	if len(all) == 0 {
		return nil
	}
	volume, files, err := v.openFiles(ctx)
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

// volumesByName returns the custom volumes of a pool on all members.
func volumesByName(ctx context.Context, c *client.Client, pool string) (map[string]api.StorageVolume, error) {
	if pool == "" {
		return nil, api.Errorf(api.BadRequest, "The instance has no root disk, whose pool its volumes could use").WithHint("add --storage POOL")
	}
	volumes, err := c.StorageVolumes(ctx, pool, false)
	if err != nil {
		return nil, fmt.Errorf("list the volumes of the pool %q: %w", pool, err)
	}
	byName := map[string]api.StorageVolume{}
	for _, volume := range volumes {
		byName[volume.Name] = volume
	}
	return byName, nil
}

func rootPool(devices map[string]api.ConfigMap) string {
	for _, device := range devices {
		if device["type"] == "disk" && device["path"] == "/" {
			return device["pool"]
		}
	}
	return ""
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
