package instance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
	"incusd/internal/shared/textfmt"
)

// This file translates the parts of "incus launch" that follow "docker run" into keys and devices.

var (
	// volumeSyntax captures a host path, or a pool and a volume; the mount point; and the access.
	volumeSyntax = regexp.MustCompile(`^(?:(/[^:]*)|(?:([^:/.~][^:/]*)/)?([^:/.~][^:/]*)):(/[^:]*)(?::(ro|rw))?$`)
)

// parseVolume returns the disk for a value of --volume. That of a volume may lack its pool.
func parseVolume(text string) (api.ConfigMap, error) {
	match := volumeSyntax.FindStringSubmatch(text)
	if match == nil || path.Clean(match[4]) == "/" {
		return nil, api.Errorf(api.BadRequest, "Invalid volume %q", text).
			WithHint("use [POOL/]VOLUME:/PATH[:ro], or /HOST-PATH:/PATH[:ro]; to copy local files, use --file")
	}
	disk := api.ConfigMap{"type": "disk", "path": path.Clean(match[4])}
	if match[1] != "" {
		disk["source"], disk["shift"] = match[1], "true" // otherwise its files would belong to nobody
		disk[setuidOption] = "false"                     // otherwise the container could create setuid-root files on the host
	} else {
		disk["pool"], disk["source"] = match[2], match[3]
	}
	if match[5] == "ro" {
		disk["readonly"] = "true"
	}
	return disk, nil
}

// A providedFile is a value of --file.
type providedFile struct{ source, target string }

func parseFile(text string) (providedFile, error) {
	source, target, _ := strings.Cut(strings.TrimSuffix(text, ":ro"), ":")
	if source == "" || !path.IsAbs(target) || strings.Contains(target, ":") || path.Clean(target) == "/" {
		return providedFile{}, api.Errorf(api.BadRequest, "Invalid file %q", text).
			WithHint("use LOCAL-PATH:/PATH, such as app.conf:/etc/app.conf")
	}
	info, err := os.Stat(source)
	if err != nil {
		return providedFile{}, fmt.Errorf("--file: %w", err)
	}
	if !info.IsDir() && strings.HasSuffix(target, "/") {
		target += info.Name()
	}
	return providedFile{source, path.Clean(target)}, nil
}

// applyProgramFlags sets the command, and the variables that are empty, which as keys would merely be unset.
func applyProgramFlags(ctx context.Context, a *cli.App, c *client.Client, config api.ConfigMap, command []string) error {
	var empty []string
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if name, ok := strings.CutPrefix(key, "environment."); ok && config[key] == "" {
			empty = append(empty, name)
		}
	}
	if len(empty)+len(command) == 0 {
		return nil
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(server.APIExtensions, "instance_oci_command") {
		if len(command) > 0 {
			return api.Errorf(api.NotImplemented, "The server cannot replace the command of an image").
				WithHint("upgrade it, or set the entry point together with its arguments: -c oci.entrypoint=COMMAND")
		}
		a.Warnf("the server does not support empty variables, so these are not set: %s", strings.Join(empty, ", "))
		return nil
	}
	if len(command) > 0 {
		config[api.ApplicationCommandKey] = textfmt.ShellWords(command...)
	}
	if len(empty) > 0 {
		config[api.ApplicationEmptyVariablesKey] = strings.Join(append(api.ParseList(config[api.ApplicationEmptyVariablesKey]), empty...), ",")
	}
	return nil
}

// applyDeviceFlags adds the devices of --publish and --volume to a request. It returns what has to wait for the instance.
//
// An existing volume is part of the request, so the server places the instance on its member.
func applyDeviceFlags(ctx context.Context, c *client.Client, post *api.InstancesPost, flags createFlags) (later lateSteps, err error) {
	if len(flags.ports)+len(flags.volumes)+len(flags.files) == 0 {
		return later, nil
	}
	expanded, err := profileDevices(ctx, c, post.Profiles)
	if err != nil {
		return later, err
	}
	maps.Copy(expanded, post.Devices)
	later.volumeSize = flags.volumeSize
	if later.proxied, later.forwards, err = planPorts(ctx, c, flags.ports, expanded); err != nil {
		return later, err
	}
	for _, port := range later.proxied {
		addDevice(post.Devices, expanded, port.protocol+"-"+port.listen, port.proxy())
	}
	for _, text := range flags.files {
		f, err := parseFile(text)
		if err != nil {
			return later, err
		}
		later.files = append(later.files, f)
	}
	for _, text := range flags.volumes {
		disk, err := parseVolume(text)
		if err != nil {
			return later, err
		}
		exists := true
		if pool, isVolume := disk["pool"]; isVolume {
			disk["pool"] = cmp.Or(pool, rootDisk(expanded)["pool"])
			volumes, err := volumesByName(ctx, c, disk["pool"])
			if err != nil {
				return later, err
			}
			if err := checkUnambiguous(volumes[disk["source"]], flags.target); err != nil {
				return later, err
			}
			_, exists = volumes[disk["source"]]
			if !exists && pool == "" {
				if err := checkOtherPools(ctx, c, disk); err != nil {
					return later, err
				}
			}
		}
		if exists {
			addDevice(post.Devices, expanded, path.Base(disk["source"]), disk)
		} else {
			later.disks = append(later.disks, disk)
		}
	}
	return later, nil
}

// checkUnambiguous refuses volumes that share a name, unless the target is a member. Placement would choose the data by chance.
func checkUnambiguous(volumes []api.StorageVolume, target string) error {
	if len(volumes) < 2 || target != "" && !strings.HasPrefix(target, "@") {
		return nil
	}
	members := cli.NamesOf(volumes, func(volume api.StorageVolume) string { return volume.Location })
	slices.Sort(members)
	return api.Errorf(api.Conflict, "Several members have a volume %q: %s", volumes[0].Name, strings.Join(members, ", ")).
		WithHint("choose one with --target, or rename the other volumes")
}

// lateSteps are the parts of a launch that follow the creation of the instance, because they depend on its member or its address.
type lateSteps struct {
	// disks and files need new volumes.
	disks      []api.ConfigMap
	files      []providedFile
	volumeSize string
	// proxied are the ports of the proxy devices, whose addresses the member must have.
	proxied []publishedPort
	// forwards need the instance's address.
	forwards []*publishedForward
}

func (l lateSteps) isEmpty() bool {
	return len(l.disks)+len(l.files)+len(l.forwards) == 0 && !slices.ContainsFunc(l.proxied, publishedPort.hasAddress)
}

func (l lateSteps) run(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	i, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	for _, port := range l.proxied {
		if !port.hasAddress() {
			continue
		}
		if err := checkAddress(ctx, a, c, i, port.address); err != nil {
			return err
		}
	}
	for _, f := range l.forwards {
		if err := f.apply(ctx, c, name); err != nil {
			return err
		}
		if f.before == nil {
			a.Infof("Network forward %s created", f.address)
		}
	}
	if len(l.disks)+len(l.files) == 0 {
		return nil
	}
	if i.Ephemeral && len(l.files) > 0 {
		a.Warnf("the volume with the copies of --file outlasts the ephemeral instance; delete it with incus storage volume delete")
	}
	return addVolumes(ctx, a, c, name, l.volumeSize, func(v *newVolumes) error {
		for _, disk := range l.disks {
			if err := v.addDisk(ctx, disk); err != nil {
				return err
			}
		}
		if err := v.provide(ctx, l.files); err != nil {
			return err
		}
		return cli.RetryOnConflict(func() error { return v.attach(ctx, a, c) })
	})
}

// complete runs the steps for a new instance, and starts it if asked to. If a step fails, it deletes the instance and
// its ports.
func (l lateSteps) complete(ctx context.Context, a *cli.App, c *client.Client, name string, start bool) error {
	if err := l.run(ctx, a, c, name); err != nil {
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		for _, f := range l.forwards {
			if left := f.undo(ctx, c, name); left != nil {
				a.Warnf("the forward %s of network %s may still have ports of %s: %v", f.address, f.network, name, left)
			}
		}
		op, refusal := c.DeleteInstance(ctx, name)
		if left := a.Await(ctx, c, op, refusal); left != nil {
			a.Warnf("%s is incomplete, and could not be deleted: %v", name, left)
		}
		return err
	}
	if !start {
		return nil
	}
	return instanceops.SetState(ctx, a, c, name, api.InstanceStatePut{Action: "start"})
}
