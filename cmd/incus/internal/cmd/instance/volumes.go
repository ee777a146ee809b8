package instance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// A diskPlan collects the disks of a request, and the volumes that the server is to create for them.
type diskPlan struct {
	// pool is that of the root disk, and existing has its volumes on all members.
	pool     string
	existing map[string][]api.StorageVolume
	// size is the value of --volume-size.
	size    string
	volumes []api.NewVolume
	disks   []api.ConfigMap
}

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

// requireParts refuses a server that would ignore the new volumes and ports of a request.
func requireParts(ctx context.Context, c *client.Client) error {
	server, _, err := c.Server(ctx)
	if err != nil || slices.Contains(server.APIExtensions, api.ExtensionInstanceParts) {
		return err
	}
	return api.Errorf(api.NotImplemented, "The server cannot create volumes or forwards for an instance in one operation").
		WithHint("upgrade it, or use incus storage volume create and incus network forward")
}

// filesDescription marks the volume that has an instance's single files, each at its path in the instance.
const filesDescription = "Configuration files and secrets"

// addVolume adds a volume, unless the plan has it.
func (p *diskPlan) addVolume(pool, name, description string) api.NewVolume {
	volume := api.NewVolume{Pool: pool, Name: name, Description: description, Size: p.size}
	if !slices.Contains(p.volumes, volume) {
		p.volumes = append(p.volumes, volume)
	}
	return volume
}

// addUnusedVolume adds a volume in the pool of the root disk, under a name like base that no other has.
func (p *diskPlan) addUnusedVolume(base, description string) api.NewVolume {
	taken := maps.Clone(p.existing)
	for _, volume := range p.volumes {
		taken[volume.Name] = nil
	}
	return p.addVolume(p.pool, unusedName(base, taken), description)
}

// addDisk adds a disk whose source is in the pool of the root disk.
func (p *diskPlan) addDisk(source, mountPoint string) api.ConfigMap {
	disk := api.ConfigMap{"type": "disk", "pool": p.pool, "source": source, "path": mountPoint}
	p.disks = append(p.disks, disk)
	return disk
}

// addDevices calls addDevice for each disk.
func (p *diskPlan) addDevices(own, expanded map[string]api.ConfigMap) {
	for _, disk := range p.disks {
		addDevice(own, expanded, path.Base(disk["source"]), disk)
	}
}

// reportNewVolumes names the volumes that a request has created, with the sizes that the server has chosen.
func reportNewVolumes(ctx context.Context, a *cli.App, c *client.Client, volumes []api.NewVolume) {
	for _, v := range volumes {
		all, _ := volumesByName(ctx, c, v.Pool) // the size is optional
		if created := all[v.Name]; len(created) == 1 && created[0].Config["size"] != "" {
			a.Infof("Storage volume %s created with size=%s", v.Name, created[0].Config["size"])
		} else {
			a.Infof("Storage volume %s created", v.Name)
		}
	}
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
func addDevice(own, expanded map[string]api.ConfigMap, base string, device api.ConfigMap) (name string) {
	name = unusedName(base, expanded)
	own[name], expanded[name] = device, device
	return name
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
