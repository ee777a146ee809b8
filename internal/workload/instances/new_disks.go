package instances

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/archive"
	"incusd/internal/server/operations"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// A request that mounts an empty volume at a new path never hides the files there: they are copied into the volume, or the request is
// refused. A volume with files is attached as it is, because those are what the user asks for.
// So is a disk that an instance has. In a rebuild, its empty volume gets the new image's files if it can; any other volume that hides
// some causes a warning, because its entries may be mere mount points.

// A diskChange is a change of an instance's expanded devices.
type diskChange struct {
	*host
	view     *state.View
	instance *state.Instance
	had, has map[string]map[string]string
}

// A cover is a new disk whose source is a directory of a volume, and whose mount point has entries.
type cover struct {
	device, point string
	source        diskSource
	// obstacle says why the volume cannot get a copy even if the container is stopped; "" if it can.
	obstacle string
	// hidesFiles is false if the mount point has only empty directories, for which no request is refused.
	hidesFiles bool
	// isFilled is true if the source has entries, for which no request is refused either.
	isFilled bool
}

// newDisks returns the names of the disks at paths that had none, outer ones first.
func (c diskChange) newDisks() []string {
	former := collect.Map(slices.Collect(maps.Values(c.had)), mountPoint)
	names := collect.Filter(slices.Sorted(maps.Keys(c.has)), func(name string) bool {
		point := mountPoint(c.has[name])
		return point != "" && !slices.Contains(former, point)
	})
	slices.SortStableFunc(names, func(a, b string) int { return strings.Compare(mountPoint(c.has[a]), mountPoint(c.has[b])) })
	return names
}

// covers examines the new disks.
func (c diskChange) covers(ctx context.Context) (all []cover, err error) {
	var empty []cover
	for _, name := range c.newDisks() {
		v := cover{device: name, point: mountPoint(c.has[name]), source: c.diskSource(c.view, c.instance, c.has[name])}
		if v.source.volume == nil || c.view.LacksData(c.instance.ID) {
			continue
		}
		content, outer, err := c.contentAt(ctx, name, empty)
		if err != nil {
			return nil, fmt.Errorf("examine %s for the disk %q: %w", v.point, name, err)
		}
		if content <= archive.NoEntries {
			continue
		}
		isEmpty, err := v.source.isEmpty(ctx)
		if err != nil {
			return nil, fmt.Errorf("examine the source of the disk %q: %w", name, err)
		}
		v.hidesFiles = content == archive.Files
		if isEmpty {
			if v.obstacle, err = c.obstacle(v, outer, empty); err != nil {
				return nil, err
			}
			empty, all = append(empty, v), append(all, v)
		} else if outer == "" {
			v.isFilled, v.obstacle = true, "it is not empty"
			all = append(all, v)
		}
	}
	return all, nil
}

// contentAt returns what the container would see at the path of a disk without that disk, and the name of the disk that provides it;
// "" for the root disk. The disks in filled do not count, because they are about to get the root disk's files.
func (c diskChange) contentAt(ctx context.Context, disk string, filled []cover) (content archive.Content, outer string, err error) {
	rootDir, err := c.mountRoot(ctx, c.view, c.instance)
	if err != nil {
		return content, "", err
	}
	rootfs := filepath.Join(rootDir, "rootfs")
	point := archive.Resolve(rootfs, mountPoint(c.has[disk]))
	inner := point // relative to outer
	for name, device := range c.has {
		if mountPoint(device) == "" || slices.ContainsFunc(filled, func(v cover) bool { return v.device == name }) {
			continue
		}
		if rest, ok := strings.CutPrefix(point, archive.Resolve(rootfs, mountPoint(device))+"/"); ok && len(rest) < len(inner) {
			outer, inner = name, rest
		}
	}
	if outer == "" {
		content, err = archive.ContentOf(rootfs, point)
		return content, "", err
	}
	content, err = c.diskSource(c.view, c.instance, c.has[outer]).contentOf(ctx, inner)
	return content, outer, err
}

// obstacle returns cover.obstacle. earlier are the other covers of the change.
func (c diskChange) obstacle(v cover, outer string, earlier []cover) (string, error) {
	users, err := c.VolumeUsers(c.view, v.source.volume)
	switch {
	case outer != "":
		return fmt.Sprintf("they are on the disk %q", outer), nil
	case !v.source.isWholeVolume():
		return "the disk is only a directory of the volume", nil
	case !acceptsCopy(c.has[v.device], v.source.volume):
		return "the disk is read-only, or the volume has security.unmapped", nil
	case slices.ContainsFunc(earlier, func(other cover) bool { return other.source.volume == v.source.volume }):
		return "the volume is also attached over another directory", nil
	case slices.ContainsFunc(users, func(user *state.Instance) bool { return user.ID != c.instance.ID }):
		return "another running instance uses the volume", nil
	}
	return "", err
}

// errHides returns the refusal of a cover.
func (c diskChange) errHides(v cover) *api.Error {
	err := api.Errorf(api.Conflict, "The empty volume %q would hide the files in %q of instance %q",
		path.Join(v.source.volume.Name, v.source.subpath), v.point, c.instance.Name)
	if v.obstacle != "" {
		return err.WithHint("they cannot be copied, because %s. Choose another path, or first put the files that it should have into "+
			"the volume: incus storage volume file push", v.obstacle)
	}
	return err.WithHint("stop the instance and attach the volume to it, which copies the files; or move them into a new volume during a "+
		"restart: incus persist %s %s", commandTarget(c.instance), textfmt.ShellWords(v.point))
}

// A coverPolicy decides about a cover whose files cannot be copied. An error refuses the change.
type coverPolicy func(ctx context.Context, c diskChange, v cover) error

func refuseCover(_ context.Context, c diskChange, v cover) error {
	if v.isFilled {
		return nil
	}
	return c.errHides(v)
}

// warnOfCover is for new files beneath existing disks, where there is no disk to refuse.
func warnOfCover(ctx context.Context, _ diskChange, v cover) error {
	const format = "the volume %+q hides the new files in %+q, because %s"
	operations.FromContext(ctx).Notify(api.OperationWarning, fmt.Sprintf(format, v.source.volume.Name, v.point, v.obstacle))
	return nil
}

// carryOver gives the empty volumes of the new disks the files that they would hide. It copies nothing if the policy refuses a disk.
func (c diskChange) carryOver(ctx context.Context, isRunning bool, policy coverPolicy) error {
	covers, err := c.covers(ctx)
	if err != nil {
		return err
	}
	for _, v := range covers {
		if v.hidesFiles && (isRunning || v.obstacle != "") {
			if err := policy(ctx, c, v); err != nil {
				return err
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	for _, v := range covers {
		if isRunning || v.obstacle != "" {
			continue
		}
		if err := c.seedVolume(ctx, c.view, c.instance, v.source.volume, v.point); err != nil {
			return api.AsError(err).WithHint("the volume was not attached; if space is short, free some or enlarge the volume")
		}
	}
	return nil
}

// removeMountPoints empties the volume of a disk if it has only the mount points of the disks within it, so that it can get files.
// The next start creates the mount points again.
func (c diskChange) removeMountPoints(ctx context.Context, disk string) error {
	source := c.diskSource(c.view, c.instance, c.has[disk])
	var inner []string
	for _, device := range c.has {
		if rest, ok := strings.CutPrefix(mountPoint(device), mountPoint(c.has[disk])+"/"); ok {
			inner = append(inner, rest)
		}
	}
	canBeFilled := source.isWholeVolume() && acceptsCopy(c.has[disk], source.volume)
	if len(inner) == 0 || !canBeFilled || !isOnlyUser(c.view, c.instance, source.volume) {
		return nil
	}
	if content, err := source.contentOf(ctx, "."); err != nil || content != archive.OnlyDirectories {
		return err
	}
	return source.read(ctx, func(root *os.Root, _ string) {
		for _, point := range inner {
			for dir := point; dir != "."; dir = path.Dir(dir) {
				_ = root.Remove(dir + "/") // only an empty directory can be removed
			}
		}
	})
}

// prepareInitialDisks prepares the disks of an instance whose root volume is new. had are the expanded devices that belong to those
// files, as in the source of a copy; nil for an image.
func (h *host) prepareInitialDisks(ctx context.Context, i *state.Instance, had map[string]map[string]string, policy coverPolicy) error {
	c := diskChange{host: h, view: h.cfg.Store.Local().View, instance: i, had: had}
	_, c.has = c.view.Expand(i)
	for _, name := range c.newDisks() {
		if err := c.removeMountPoints(ctx, name); err != nil {
			return fmt.Errorf("examine the source of the disk %q: %w", name, err)
		}
	}
	return c.carryOver(ctx, false, policy)
}

// prepareNewDisks prepares the disks that an update adds. It closes the file sessions of a stopped container, which would keep
// writing beneath those disks, and delays new ones until admit is called. had are the expanded devices that belong to the files of the
// root volume: those of i or, in a refresh, those of its source.
func (r *runner) prepareNewDisks(
	ctx context.Context, view *state.View, i, next *state.Instance, had map[string]map[string]string,
) (admit func(), err error) {
	c := diskChange{host: r.host, view: view, instance: next, had: had}
	_, c.has = view.Expand(next)
	if len(c.newDisks()) == 0 {
		return func() {}, nil
	}
	status, err := r.status(r.id)
	if err != nil {
		return nil, err
	}
	if status != api.Stopped {
		return func() {}, c.carryOver(ctx, true, refuseCover)
	}
	if admit, err = r.sessions.closeAll(ctx, r.id); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.op.forced, cancel)()
	_, current := view.Expand(i)
	policy := func(ctx context.Context, c diskChange, v cover) error {
		if mountPoint(current[v.device]) == v.point { // a refresh has put files beneath a disk that only the copy has
			return warnOfCover(ctx, c, v)
		}
		return refuseCover(ctx, c, v)
	}
	if err := c.carryOver(ctx, false, policy); err != nil {
		admit()
		return nil, err
	}
	return admit, nil
}

// ProfileDisks are the disks with volumes that a request adds to a profile, or changes in it.
type ProfileDisks struct {
	// Project owns the profile.
	Project string                       `json:"project"`
	Profile string                       `json:"profile"`
	Disks   map[string]map[string]string `json:"disks"`
}

// CheckProfileDisks returns a refusal if the disks would hide files in an instance of this member. A profile's volume gets no copy,
// because it belongs to no single instance. The exception is a stopped application container, whose start fills its empty volumes.
func (s *Service) CheckProfileDisks(ctx context.Context, p ProfileDisks) (refusal *api.Error, err error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		n := slices.Index(i.Profiles, p.Profile)
		if n < 0 || i.Phase != state.InstanceCreated || view.Owner(i.Project, state.ProjectFeatureProfiles) != p.Project {
			continue
		}
		later := *i
		later.Profiles = i.Profiles[n+1:]
		_, overriding := view.Expand(&later)
		c := diskChange{host: s.host, view: view.View, instance: i}
		_, c.had = view.Expand(i)
		c.has = maps.Clone(c.had)
		maps.Copy(c.has, p.Disks)
		maps.Copy(c.has, overriding)
		covers, err := c.covers(ctx)
		if err != nil { // as with an unavailable pool, which must not prevent changes of the profile
			s.cfg.Log.Warn("cannot check the new disks of a profile", "instance", i.Name, "project", i.Project, "err", err)
		}
		for _, v := range covers {
			if isFilledByStart := i.IsApplication() && !i.Running && v.obstacle == ""; v.hidesFiles && !v.isFilled && !isFilledByStart {
				return c.errHides(v), nil
			}
		}
	}
	return nil, nil
}
