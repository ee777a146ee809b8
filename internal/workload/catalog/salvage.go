package catalog

import (
	"context"
	"os"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// A snapshot needs a parent. To salvage one whose parent is unknown, an import clones it into a new instance or custom volume,
// and adds it to that. The clone's name is derived from the snapshot, so a repeated import finds the clone of an interrupted one.

// salvagedName returns the name of the instance or custom volume for a salvaged volume.
func salvagedName(id string) string { return "recovered-" + id[:min(8, len(id))] }

// A clone is a volume that an import creates from a snapshot.
type clone struct {
	pool     storage.Pool
	from, to storage.Volume
}

// inspectSnapshots sets the content of the snapshots, unless they cannot be read. It reads one snapshot of each parent.
func (s *Service) inspectSnapshots(ctx context.Context, unknown []*unknownVolume) {
	contents := map[string]string{} // by parent
	for _, u := range unknown {
		if !u.isSnapshot() {
			continue
		}
		if contents[u.parentID()] == "" {
			contents[u.parentID()] = s.contentOf(ctx, u)
		}
		u.content = contents[u.parentID()]
	}
}

func (s *Service) contentOf(ctx context.Context, u *unknownVolume) string {
	if u.record != nil && u.record.Snapshot.Instance != nil {
		return api.InstanceContainer
	}
	content, err := s.cfg.Storage.GuessContentType(ctx, u.pool, u.volume)
	if err == nil && content == api.VolumeFilesystem && u.record == nil {
		err = s.cfg.Storage.ReadVolume(ctx, u.pool, u.volume, nil, func(dir string) error {
			entries, err := os.ReadDir(dir)
			if isRootVolume(entries) {
				content = api.InstanceContainer
			}
			return err
		})
	}
	if err != nil {
		s.cfg.Log.Warn("a snapshot cannot be read, and is not salvaged", "reference", u.reference(), "err", err)
		return ""
	}
	return content
}

// isRootVolume reports whether a volume has a root file system, and nothing that an instance would hide.
func isRootVolume(entries []os.DirEntry) (hasRootfs bool) {
	for _, e := range entries {
		if e.Name() == "rootfs" && e.IsDir() {
			hasRootfs = true
		} else if !slices.Contains([]string{"metadata.yaml", "config.json", "backup.yaml", "templates", "lost+found"}, e.Name()) {
			return false
		}
	}
	return hasRootfs
}

// salvageSnapshot returns the new parent of a snapshot: the index of its item or, if that is negative, its row. Snapshots with
// the same recorded parent share it, and it is a clone of the last of them.
func (p *planner) salvageSnapshot(u *unknownVolume, why string) (at int, row state.Subject) {
	id := uuid.NewSHA1(uuid.Nil, []byte(p.member+"/"+u.pool.Name+"/"+u.parentID())).String()
	parent := &unknownVolume{pool: u.pool, volume: storage.ContainerVolume(id)}
	if u.content != api.InstanceContainer {
		parent.record = &record{ID: id, Type: u.content}
		if u.record != nil {
			parent.record.Config = u.record.Config // it has the size and the file system
		}
		parent.volume = storage.Volume{Project: api.DefaultProject, Name: salvagedName(id), ContentType: u.content, Config: parent.record.Config}
		for _, e := range p.view.Volumes(u.pool.Name, api.DefaultProject, salvagedName(id)) {
			if e.Home() == p.member {
				id = e.ID
			}
		}
	}
	at = slices.IndexFunc(p.items, func(it item) bool { return it.Reference == parent.reference() })
	if row, exists := p.view.Subject(id); exists && at < 0 {
		return at, row
	}
	if at < 0 {
		at = len(p.items)
		if parent.isRoot() {
			p.skip(parent, "")
		} else {
			p.planVolume(parent)
		}
		p.items[at].Note = "it is a copy of the snapshot " + u.reference() + ": " + why
		p.items[at].clone = &clone{pool: u.pool, to: parent.volume}
	}
	if c := p.items[at].clone; c != nil {
		c.from = c.to.Snapshot(u.volume.ID)
	}
	return at, row
}

// salvagedRow returns the row of a snapshot without a record.
func (p *planner) salvagedRow(u *unknownVolume) state.Snapshot {
	s := state.Snapshot{ID: u.volume.ID, Name: "snap0"}
	if u.content == api.InstanceContainer {
		root := map[string]string{"type": "disk", "path": "/", "pool": u.pool.Name}
		s.Instance = &state.InstanceSnapshot{Architecture: p.architecture, Profiles: []string{}, Devices: map[string]map[string]string{"root": root}}
	}
	return s
}
