package instanceops

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

// Several instances may attach one custom volume. That is intended for shared files, but corrupts a database. A failed request only
// omits the warning.

// WarnOfSecondWriter warns if the application container i, which has just started, keeps a VOLUME on a volume that another running
// instance may write to.
func WarnOfSecondWriter(ctx context.Context, a *cli.App, c *client.Client, arg string, i *api.Instance) {
	at := AttachmentsOf(a, arg, i)
	holdsVOLUME := func(disk string) bool {
		point := path.Join("/", i.ExpandedDevices[disk]["path"]) + "/"
		return slices.ContainsFunc(api.ParseList(i.Config[api.ApplicationVolumesKey]), func(dir string) bool {
			return strings.HasPrefix(dir+"/", point) || strings.HasPrefix(point, dir+"/")
		})
	}
	for _, v := range at.volumes {
		disks := writableDisks(i, v)
		if !slices.ContainsFunc(disks, holdsVOLUME) {
			continue
		}
		for _, user := range at.otherUsers(ctx, c, i, v) {
			other, _, err := c.WithProject(user.project).Instance(ctx, user.name)
			if err != nil || !IsActive(other.StatusCode) || !writeToSameFiles(i, other, v) {
				continue
			}
			stop := "incus stop " + at.remote + i.Name + api.ProjectFlag(i.Project)
			a.Warnf("%s keeps its data on the volume %q, to which the running instance %s writes too; that can corrupt the data.\n"+
				"Hint: unless the program supports that, give %[1]s a volume of its own:\n  %[4]s\n  %[5]s",
				i.Name, v.Name, other.Name, stop, strings.Join(at.separation(i, v, disks), "\n  "))
			break
		}
	}
}

// writableDisks returns the names of the devices through which an instance may write to a volume.
func writableDisks(i *api.Instance, v Volume) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(i.ExpandedDevices)) {
		disk := i.ExpandedDevices[name]
		volume, _, _ := strings.Cut(disk["source"], "/")
		readOnly, _ := api.ParseBool(disk["readonly"])
		attached, isSet := api.ParseBool(disk["attached"])
		if disk["type"] == "disk" && v == (Volume{disk["pool"], volume}) && !readOnly && (attached || !isSet) {
			names = append(names, name)
		}
	}
	return names
}

// writeToSameFiles reports whether two instances may write to a volume other than in separate subdirectories.
func writeToSameFiles(first, second *api.Instance, v Volume) bool {
	for _, a := range writableDisks(first, v) {
		for _, b := range writableDisks(second, v) {
			x, y := path.Clean(first.ExpandedDevices[a]["source"])+"/", path.Clean(second.ExpandedDevices[b]["source"])+"/"
			if strings.HasPrefix(x, y) || strings.HasPrefix(y, x) {
				return true
			}
		}
	}
	return false
}

// A volumeUser is an instance that has a volume attached.
type volumeUser struct{ project, name string }

// otherUsers returns the instances besides i that have a volume of i attached, as far as the client may see them.
func (at *Attachments) otherUsers(ctx context.Context, c *client.Client, i *api.Instance, v Volume) (users []volumeUser) {
	volume, _, err := c.WithTarget(at.member).StorageVolume(ctx, v.Pool, v.Name)
	if err != nil {
		return nil
	}
	for _, text := range volume.UsedBy {
		u, err := url.Parse(text)
		if err != nil || path.Dir(u.Path) != "/1.0/instances" {
			continue
		}
		user := volumeUser{cmp.Or(u.Query().Get("project"), api.DefaultProject), path.Base(u.Path)}
		if user != (volumeUser{i.Project, i.Name}) {
			users = append(users, user)
		}
	}
	return users
}

// separation returns the commands that copy a volume, and attach the copy to the disks of i.
func (at *Attachments) separation(i *api.Instance, v Volume, disks []string) []string {
	own, pool := v.Name+"-"+i.Name, at.remote+v.Pool+"/"
	args := []string{pool + v.Name, pool + own, "--volume-only"}
	if at.member != "" {
		args = append(args, "--target", at.member, "--destination-target", at.member)
	}
	commands := []string{"incus storage volume copy " + textfmt.ShellWords(args...) + api.ProjectFlag(i.Project)}
	for _, disk := range disks {
		verb := "set"
		if i.Devices[disk] == nil { // it comes from a profile
			verb = "override"
		}
		source := "source=" + own + strings.TrimPrefix(i.ExpandedDevices[disk]["source"], v.Name)
		commands = append(commands,
			"incus config device "+textfmt.ShellWords(verb, at.remote+i.Name, disk, source)+api.ProjectFlag(i.Project))
	}
	return commands
}
