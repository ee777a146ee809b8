package instanceops

import (
	"context"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

// A Volume is a custom volume that is attached to an instance.
type Volume struct{ Pool, Name string }

// Attachments are the custom volumes of an instance. Its snapshots, exports, images and copies leave them out, so the
// commands that create those name each volume on stderr, with the command for it.
type Attachments struct {
	app *cli.App
	// remote is "NAME:", or empty for the default one. member is empty on a standalone server.
	remote, member string
	volumes        []Volume
	// disks has the name of each volume's first disk.
	disks map[Volume]string
}

// AttachmentsOf returns the attachments of an instance, including those of its profiles. arg is the instance's argument.
func AttachmentsOf(a *cli.App, arg string, i *api.Instance) *Attachments {
	at := &Attachments{app: a, remote: RemotePrefix(a, arg), disks: map[Volume]string{}}
	if i.Location != "none" {
		at.member = i.Location
	}
	at.Add(i.ExpandedDevices)
	return at
}

// ReadAttachments is AttachmentsOf by the instance's name. It finds none if the instance cannot be read, because the warnings
// must not change the result of a command.
func ReadAttachments(ctx context.Context, a *cli.App, c *client.Client, arg, name string) *Attachments {
	i, _, err := c.Instance(ctx, name)
	if err != nil {
		i = &api.Instance{}
	}
	return AttachmentsOf(a, arg, i)
}

// RemotePrefix returns the "REMOTE:" of a valid argument, or "" if it refers to the default remote.
func RemotePrefix(a *cli.App, arg string) string {
	if remote, _, _ := a.ParseRemote(arg); remote != a.DefaultRemote() {
		return remote + ":"
	}
	return ""
}

// Add adds the volumes that devices attach. It skips the dependent ones of Incus servers, which follow their instance.
func (at *Attachments) Add(devices map[string]api.ConfigMap) {
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		disk := devices[name]
		volume, _, _ := strings.Cut(disk["source"], "/") // the rest is a subdirectory
		isDependent, _ := api.ParseBool(disk["dependent"])
		v := Volume{disk["pool"], volume}
		if disk["type"] == "disk" && v.Pool != "" && v.Name != "" && !isDependent && !slices.Contains(at.volumes, v) {
			at.volumes, at.disks[v] = append(at.volumes, v), name
		}
	}
}

// RemoveDisks removes the volumes whose first disk has one of some names.
func (at *Attachments) RemoveDisks(names []string) {
	at.volumes = slices.DeleteFunc(at.volumes, func(v Volume) bool { return slices.Contains(names, at.disks[v]) })
}

// Remove removes the volumes that are part of a snapshot.
func (at *Attachments) Remove(included []api.InstanceSnapshotVolume) {
	for _, part := range included {
		at.volumes = slices.DeleteFunc(at.volumes, func(v Volume) bool { return v == Volume{part.Pool, part.Name} })
	}
}

// WarnNotExported says that an archive or an image, which result names, lacks the volumes.
func (at *Attachments) WarnNotExported(result string) {
	for _, v := range at.volumes {
		at.warn(v, "is not in the "+result+"; to save it", "export", at.remote+v.Pool, v.Name)
	}
}

// WarnNotSnapshotted says that a new snapshot lacks the volumes.
func (at *Attachments) WarnNotSnapshotted(snapshot string) {
	for _, v := range at.volumes {
		at.warn(v, "is not in the snapshot (see --with-volumes); to save it", "snapshot", "create", at.remote+v.Pool, v.Name, snapshot)
	}
}

// WarnNotRestored says that the restore of a snapshot has left the volumes as they were.
func (at *Attachments) WarnNotRestored(snapshot string) {
	for _, v := range at.volumes {
		at.warn(v, "was not restored; if it has such a snapshot", "snapshot", "restore", at.remote+v.Pool, v.Name, snapshot)
	}
}

// WarnNotCopied says that a copy to another remote has left the volumes behind. project may be empty for the remote's own.
// devices are the copy's own, which may name other volumes.
func (at *Attachments) WarnNotCopied(destination, project string, devices map[string]api.ConfigMap) {
	for _, v := range at.volumes {
		there := v
		if disk, isOwn := devices[at.disks[v]]; isOwn {
			name, _, _ := strings.Cut(disk["source"], "/")
			there = Volume{disk["pool"], name}
		}
		if there.Pool == "" { // the copy mounts no volume in its place
			continue
		}
		args := []string{"copy", at.remote + v.Pool + "/" + v.Name, RemotePrefix(at.app, destination) + there.Pool + "/" + there.Name, "--refresh"}
		if project != "" {
			args = append(args, "--target-project", project)
		}
		at.warn(v, "was not copied; to replace the target's volume with it", args...)
	}
}

// warn prints a warning that ends with a subcommand of "incus storage volume", quoted for a shell.
func (at *Attachments) warn(v Volume, text string, args ...string) {
	if at.member != "" { // another member may have a volume of the same name
		args = append(args, "--target", at.member)
	}
	if at.app.Project != "" {
		args = append(args, "--project", at.app.Project)
	}
	at.app.Warnf("the attached volume %q %s: incus storage volume %s", v.Name, text, textfmt.ShellWords(args...))
}
