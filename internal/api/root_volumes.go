package api

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// The storage API shows the root disk of an instance as the volume container/NAME. Such a volume has no row: it is a
// read-only view of the instance, and belongs to the instance's project whatever features.storage.volumes says.

// orRoot returns a handler that calls root for a volume of the type container, and otherwise custom.
func orRoot(custom, root handler) handler {
	return func(s *Server, c *call) (reply, error) {
		if c.name("type") == api.VolumeContainer {
			return root(s, c)
		}
		return custom(s, c)
	}
}

// hasRootVolume reports whether the root disk of an instance is in a pool, and on the member target unless that is empty.
func hasRootVolume(view *raftstore.View, i *state.Instance, pool, target string) bool {
	parent, _ := view.Subject(i.ID)
	return parent.Pool == pool && (target == "" || target == view.MemberName(i.MemberID))
}

// findByRootVolume returns the instance whose root volume the path names.
func (s *Server) findByRootVolume(c *call) (*raftstore.View, *state.Instance, error) {
	view, project, err := s.changing(c)
	if err != nil {
		return nil, nil, err
	}
	pool, target := c.name("name"), s.on(c, view)
	if _, err := entities.Pool(view, pool, target); err != nil {
		return nil, nil, unlessStale(view, api.AsError(err))
	}
	if i, ok := view.InstanceNamed(project, c.name("volume")); ok && c.caller.mayUse(project) == nil && hasRootVolume(view, i, pool, target) {
		return view, i, nil
	}
	return nil, nil, unlessStale(view, api.Errorf(api.NotFound, "Storage pool volume not found"))
}

// rootDevice returns the root disk of an instance, which may come from a profile.
func rootDevice(view *raftstore.View, i *state.Instance) (name string, device map[string]string) {
	_, devices := view.Expand(i)
	return state.RootDisk(devices)
}

func showRootVolume(view *raftstore.View, i *state.Instance) api.StorageVolume {
	_, device := rootDevice(view, i)
	return api.StorageVolume{
		StorageVolumePut: api.StorageVolumePut{Config: state.WithoutEmpty(map[string]string{"size": device["size"]})},
		Name:             i.Name, Pool: device["pool"], Type: api.VolumeContainer, ContentType: api.VolumeFilesystem,
		Project: i.Project, UsedBy: []string{i.URL()}, CreatedAt: i.CreatedAt, Location: view.MemberName(i.MemberID),
	}
}

// rootVolumeState has no usage if the owner has not answered, or if the pool cannot measure it.
func rootVolumeState(view *raftstore.View, i *state.Instance, states map[string]api.InstanceState) *api.StorageVolumeState {
	name, _ := rootDevice(view, i)
	disk, ok := states[i.ID].Disk[name]
	if !ok || disk.Usage < 0 {
		return &api.StorageVolumeState{}
	}
	return &api.StorageVolumeState{Usage: &api.StorageVolumeStateUsage{Used: uint64(disk.Usage), Total: disk.Total}}
}

func fullRootVolume(view *raftstore.View, i *state.Instance, states map[string]api.InstanceState) api.StorageVolumeFull {
	full := api.StorageVolumeFull{
		StorageVolume: showRootVolume(view, i), State: rootVolumeState(view, i, states),
		Backups: []api.StorageVolumeBackup{}, Snapshots: []api.StorageVolumeSnapshot{},
	}
	for _, snap := range view.Snapshots(i.ID) {
		full.Snapshots = append(full.Snapshots, showRootSnapshot(snap.Name, snap))
	}
	return full
}

// rootVolumeGet shows a root disk: GET /1.0/storage-pools/POOL/volumes/container/NAME.
func (s *Server) rootVolumeGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	v := showRootVolume(view, i)
	if !c.recursive() {
		return ok(view, v).tag(volumeTag(v)), nil
	}
	return ok(view, fullRootVolume(view, i, s.states(c.Context(), view, []*state.Instance{i}, true))).tag(volumeTag(v)), nil
}

// rootVolumeStateGet says how full a root disk is: GET /1.0/storage-pools/POOL/volumes/container/NAME/state.
func (s *Server) rootVolumeStateGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	return ok(view, rootVolumeState(view, i, s.states(c.Context(), view, []*state.Instance{i}, true))), nil
}

// rootVolumePut refuses a change of a root disk with the command that has the intended effect: PUT and PATCH
// /1.0/storage-pools/POOL/volumes/container/NAME. A request that changes nothing succeeds.
func (s *Server) rootVolumePut(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	next, err := change(c, volumePart, volumeTag)
	if err != nil {
		return reply{}, err
	}
	now := showRootVolume(view, i)
	put, err := withoutRestore(next)(now)
	if err != nil {
		return reply{}, err
	}
	config, projectFlag := state.WithoutEmpty(put.Config), api.ProjectFlag(c.param("project"))
	refusal := api.Errorf(api.BadRequest, `Storage volumes of type "container" have no settings of their own`)
	if size := config["size"]; size != now.Config["size"] {
		device, _ := rootDevice(view, i)
		return reply{}, refusal.WithHint("resize the root disk: %s size=%.40s%s", i.DeviceEditCommand(device), size, projectFlag)
	}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if strings.HasPrefix(key, "user.") || strings.HasPrefix(key, "snapshots.") {
			return reply{}, refusal.WithHint("set the key on the instance: incus config set %s %.80s=VALUE%s", i.Name, key, projectFlag)
		} else if key != "size" {
			return reply{}, refusal.WithHint("new root disks get the pool's defaults: incus storage set %s volume.%.80s=VALUE", now.Pool, key)
		}
	}
	if put.Description != "" {
		return reply{}, refusal.WithHint("describe the instance: incus config set %s --property description=TEXT%s", i.Name, projectFlag)
	}
	return empty, nil
}

// errRootVolume refuses a call that only custom volumes support, and names its counterpart for instances.
func errRootVolume(c *call) error {
	const partsOfVolume = 7 // /1.0/storage-pools/POOL/volumes/container/NAME
	below := strings.Split(c.URL.EscapedPath()+"/", "/")[partsOfVolume]
	what, command := "renamed, moved or copied", "incus move %s NEW-NAME"
	switch {
	case below == "files" || below == "sftp":
		what, command = "accessed", "incus file pull %s/PATH TARGET"
	case below == "rebuild":
		what, command = "rebuilt", "incus rebuild IMAGE %s"
	case below == "backups":
		what, command = "exported", "incus export %s"
	case below == "snapshots" && strings.HasSuffix(c.URL.Path, "/snapshots"):
		what, command = "snapshotted", "incus snapshot create %s"
	case below == "snapshots":
		return api.Errorf(api.BadRequest, `Snapshots of storage volumes of type "container" cannot be changed with the storage API`).
			WithHint("they are the instance's snapshots; see incus snapshot --help")
	case c.Method == http.MethodDelete:
		return api.Errorf(api.BadRequest, `Storage volumes of type "container" cannot be deleted with the storage API`).
			WithHint("the volume is an instance's root disk; only this deletes it, with the instance and all its data and snapshots: incus delete %s%s",
				c.name("volume"), api.ProjectFlag(c.param("project")))
	case c.Method != http.MethodPost:
		what, command = "restored", "incus snapshot restore %s SNAPSHOT"
	}
	command = fmt.Sprintf(command, c.name("volume")) + api.ProjectFlag(c.param("project"))
	return api.Errorf(api.BadRequest, `Storage volumes of type "container" cannot be %s with the storage API`, what).
		WithHint("the volume is an instance's root disk; for the instance, use: %s", command)
}

func showRootSnapshot(name string, snap *state.Snapshot) api.StorageVolumeSnapshot {
	return api.StorageVolumeSnapshot{
		StorageVolumeSnapshotPut: api.StorageVolumeSnapshotPut{ExpiresAt: &snap.ExpiresAt}, Name: name, Config: api.ConfigMap{}, ContentType: api.VolumeFilesystem, CreatedAt: snap.CreatedAt,
	}
}

// rootSnapshotsGet lists an instance's snapshots as those of its root volume: GET /1.0/storage-pools/POOL/volumes/container/NAME/snapshots.
func (s *Server) rootSnapshotsGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	return listed(c, view, view.Snapshots(i.ID), func(snap *state.Snapshot) string {
		return api.InProject(c.URL.EscapedPath()+"/"+url.PathEscape(snap.Name), i.Project)
	}, func(snap *state.Snapshot) api.StorageVolumeSnapshot {
		return showRootSnapshot(i.Name+"/"+snap.Name, snap)
	})
}

// rootSnapshotGet shows one item of that list.
func (s *Server) rootSnapshotGet(c *call, view *raftstore.View, _ *state.Instance, snap *state.Snapshot) (reply, error) {
	return ok(view, showRootSnapshot(snap.Name, snap)), nil
}
