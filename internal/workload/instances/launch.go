package instances

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/application"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/forwards"
	"incusd/internal/workload/instances/rootdiff"
	"incusd/internal/workload/instances/spec"
)

// newPortsKey has the forwards.Publications of a new instance as JSON, for as long as newVolumesKey has its volumes.
const newPortsKey = "volatile.new_ports"

// authorizedKeys is the file of api.InstanceParts.SSHKeys, relative to the root file system.
const authorizedKeys = "root/.ssh/authorized_keys"

// A launch is one request of PrepareCreate. The instance's row names the new volumes and ports until the command that completes it,
// so runner.abandon removes them after a failure or a crash.
type launch struct {
	*Service
	view    *raftstore.View
	project string
	post    api.InstancesPost
	by      *api.EventRequestor
	ports   []forwards.Publication
	// instance and volumes are nil before plan.
	instance *state.Instance
	volumes  []pendingVolume
}

// plan drafts the instance and its volumes. It changes nothing, but may have to download the image.
func (l *launch) plan(ctx context.Context, progress func(string)) error {
	i, err := l.draftNew(ctx, l.view, l.project, l.post, l.by, progress)
	if err != nil {
		return err
	}
	if err := l.checkProxies(i); err != nil {
		return err
	}
	l.instance = i
	l.volumes, err = l.planNewVolumes(ctx, l.view, i, l.post.Devices, l.post.NewVolumes, l.by)
	return err
}

// checkProxies implements api.InstanceParts.CheckedProxies. Other proxy devices may have an address that is only routed to the member.
func (l *launch) checkProxies(i *state.Instance) error {
	proxies, checked := spec.Proxies(l.view.View, i), collect.Set(l.post.CheckedProxies)
	for _, name := range slices.Sorted(maps.Keys(checked)) {
		device, ok := proxies[name]
		if !ok {
			return api.Errorf(api.BadRequest, "The instance has no proxy device %.80q", name).WithHint("correct checked_proxies")
		}
		address := device.Listen.IP
		if device.InInstance || !address.IsGlobalUnicast() {
			continue
		}
		has, err := l.cfg.Forwards.HostHas(address)
		if err != nil {
			return err
		}
		if !has {
			return api.Errorf(api.BadRequest, "Cannot publish a port on %s: the instance's host does not have that address", address).
				WithHint("omit the address, or choose its member with --target; for a routed address, add a proxy device with nat=true")
		}
	}
	if len(checked) == 0 || !l.post.Start {
		return nil
	}
	return l.cfg.Proxies.Check(i.ID, proxies, func(name string) bool { return checked[name] })
}

// run is the Task of the request.
func (l *launch) run(ctx context.Context, progress Progress) error {
	if l.instance == nil {
		if err := l.plan(ctx, progress.Under(progressDownload)); err != nil {
			return err
		}
	}
	i := l.instance
	settle := l.newSettle(i, l.post.Start)
	if l.post.Terminal && i.Config[application.TerminalKey] == "" {
		collect.Put(&settle.Config, application.TerminalKey, "true")
	}
	if len(l.ports) > 0 {
		ports, _ := json.Marshal(l.ports) // it has only strings and booleans
		i.Config[newPortsKey] = string(ports)
		collect.Put(&settle.Config, newPortsKey, "")
	}
	write := func(ctx context.Context, targets []storage.Target) error {
		if err := l.createEmptyVolumes(ctx, targets); err != nil {
			return err
		}
		return l.unpackImage(ctx, i, progress)
	}
	return l.createWithVolumes(ctx, i, l.volumes, settle, l.post.Start, l.by, write, func() error { return l.complete(ctx) })
}

// complete does the steps that need the volumes. The ports come last, because their undo cannot bring back the entries of a deleted
// instance that they have replaced.
func (l *launch) complete(ctx context.Context) error {
	if err := l.checkNewSettings(ctx, l.instance); err != nil {
		return err
	}
	if err := l.addSSHKeys(ctx); err != nil {
		return err
	}
	if err := l.prepareInitialDisks(ctx, l.instance, nil, refuseCover); err != nil {
		return err
	}
	ctx, warnings := support.Collect(ctx)
	for _, p := range l.ports {
		if err := l.cfg.Forwards.Publish(ctx, l.instance, p, l.by); err != nil {
			return err
		}
	}
	for _, warning := range warnings() {
		operations.FromContext(ctx).Notify(api.OperationWarning, warning)
	}
	return l.cfg.Failpoint.At(PointPublished)
}

// unpublish removes the ports of an instance whose creation has failed. If that fails, they stay like those of any deleted instance.
func (h *host) unpublish(ctx context.Context, i *state.Instance) {
	var ports []forwards.Publication
	_ = json.Unmarshal([]byte(i.Config[newPortsKey]), &ports) // most instances lack the key
	for _, p := range ports {
		if err := h.cfg.Forwards.Unpublish(ctx, i, p); err != nil {
			h.cfg.Log.Warn("cannot remove the ports of a failed launch", "instance", i.Name, "project", i.Project, "err", err)
		}
	}
}

// addSSHKeys writes the keys to the root disk, from which a new volume at their path then gets them.
func (l *launch) addSSHKeys(ctx context.Context) error {
	if len(l.post.SSHKeys) == 0 {
		return nil
	}
	view := l.cfg.Store.Local().View
	rootDir, err := l.mountRoot(ctx, view, l.instance)
	if err != nil {
		return err
	}
	image, err := readApplicationIn(rootDir)
	if err != nil {
		return err
	}
	if image != nil { // an update would take the file for data, or drop it
		return api.Errorf(api.BadRequest, "An application container takes no SSH keys").
			WithHint("omit the keys; a terminal or incus exec needs none")
	}
	if err := appendAuthorizedKeys(rootDir, l.post.SSHKeys); err != nil {
		return fmt.Errorf("add the SSH keys: %w", err)
	}
	_, devices := view.Expand(l.instance)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		isNew := slices.ContainsFunc(l.post.NewVolumes, func(v api.NewVolume) bool { return MountsNewVolume(devices[name], v) })
		if point := mountPoint(devices[name]); point != "" && !isNew && rootdiff.IsWithin("/"+authorizedKeys, point) {
			operations.FromContext(ctx).Notify(api.OperationWarning, fmt.Sprintf("the disk %+q may hide the new SSH keys", name))
		}
	}
	return nil
}

// appendAuthorizedKeys writes to a root volume that no container has run from yet. The image is not trusted.
func appendAuthorizedKeys(rootDir string, keys []string) error {
	rootfs := filepath.Join(rootDir, "rootfs")
	if info, err := os.Lstat(rootfs); err != nil || !info.IsDir() {
		return errors.New("the image has no root file system")
	}
	root, err := os.OpenRoot(rootfs)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.MkdirAll(path.Dir(authorizedKeys), 0o700); err != nil {
		return err
	}
	text := strings.Join(keys, "\n") + "\n"
	switch info, err := root.Stat(authorizedKeys); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("/%s is not a regular file", authorizedKeys)
	default:
		text = "\n" + text // the last line may be unterminated
	}
	file, err := root.OpenFile(authorizedKeys, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.WriteString(text); err != nil {
		return err
	}
	return file.Sync()
}
