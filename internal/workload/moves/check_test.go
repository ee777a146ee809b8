package moves

import (
	"context"
	"errors"
	"testing"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

func TestStoredBackupsAndServerSettingsKeepAVolumeInPlace(t *testing.T) {
	root := state.VolumePlace{Pool: "local", Root: "web"}
	custom := func(project, name string) state.VolumePlace {
		return state.VolumePlace{Pool: "local", Project: project, Name: name}
	}
	for _, test := range []struct {
		name, target string
		from         state.VolumePlace
		hasBackups   bool
		want         error
	}{
		{"instance", "id-2", root, false, nil},
		{"instance with backups", "id-2", root, true, api.BadRequest},
		{"instance with backups, within its member", "id-1", root, true, nil},
		{"volume with backups", "id-2", custom("default", "data"), true, api.BadRequest},
		{"volume with backups, within its member", "id-1", custom("default", "data"), true, nil},
		{"the server's volume for images", "id-1", custom("default", "images"), false, api.InUse},
		{"its namesake in another project", "id-2", custom("shop", "images"), false, nil},
	} {
		s := &Service{cfg: Config{
			HasBackups: func(string) bool { return test.hasBackups },
			Needed:     func(_, volume string) string { return map[string]string{"images": "storage.images_volume"}[volume] },
		}}
		err := s.checkLeaving(&state.Move{Source: "id-1", Target: test.target}, state.MovedVolume{From: test.from})
		if !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}

// fakePools has pools that are named for their drivers, and in which each volume uses 100 bytes.
type fakePools struct {
	Storage
	Pools
}

func (fakePools) AtomicSnapshots(p storage.Pool) bool { return p.Name == "zfs" }

func (fakePools) VolumeUsage(context.Context, storage.Pool, storage.Volume) (used, total int64, err error) {
	return 100, 0, nil
}

func (fakePools) PoolResources(context.Context, storage.Pool) (*api.ResourcesStoragePool, error) {
	return nil, errors.ErrUnsupported
}

func TestMoveNeedsRoomForTheVolumesThatItCopies(t *testing.T) {
	rows, _ := controllertest.Cluster()
	s := &Service{cfg: Config{Storage: fakePools{}, Pools: fakePools{}}}
	s.cfg.Pool = func(name string) (storage.Pool, error) { return storage.Pool{Name: name}, nil }
	for _, test := range []struct {
		name, target string
		pools        []string // of each volume
		isHolder     bool
		free         Capacity
		want         error
	}{
		{"fits exactly", "id-2", []string{"dir"}, false, Capacity{"dir": 100}, nil},
		{"too large", "id-2", []string{"zfs"}, false, Capacity{"zfs": 99}, api.DiskFull},
		{"two volumes in one pool", "id-2", []string{"dir", "dir"}, false, Capacity{"dir": 199}, api.DiskFull},
		{"two volumes in two pools", "id-2", []string{"dir", "zfs"}, false, Capacity{"dir": 100, "zfs": 100}, nil},
		{"free space is unknown", "id-2", []string{"dir"}, false, nil, nil},
		{"volume stays in place", "id-1", []string{"dir"}, false, Capacity{"dir": 0}, nil},
		{"holder builds on its replica", "id-2", []string{"zfs"}, true, Capacity{"zfs": 1}, nil},
		{"holder copies its replica", "id-2", []string{"dir"}, true, Capacity{"dir": 99}, api.DiskFull},
	} {
		m := &state.Move{Source: "id-1", Target: test.target}
		for _, pool := range test.pools {
			place := state.VolumePlace{Pool: pool}
			m.Volumes = append(m.Volumes, state.MovedVolume{From: place, To: place, Replicated: test.isHolder})
		}
		c := checker{Service: s, view: rows.View(t)}
		if _, err := c.checkSpace(t.Context(), m, test.free); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}

// An occupiedPool has a custom volume named "taken", and the snapshot "taken".
type occupiedPool struct{ fakePools }

func (occupiedPool) CheckAvailable(context.Context, storage.Pool) error { return nil }

func (occupiedPool) Snapshots(context.Context, storage.Pool) ([]string, error) {
	return []string{"taken"}, nil
}

func (occupiedPool) CheckVolume(_ context.Context, _ storage.Pool, v storage.Volume) error {
	if v.Name == "taken" {
		return api.Conflict
	}
	return nil
}

// A halfFullPool has 200 of 400 MiB free.
type halfFullPool struct{ occupiedPool }

func (halfFullPool) PoolResources(context.Context, storage.Pool) (*api.ResourcesStoragePool, error) {
	return &api.ResourcesStoragePool{Space: api.ResourcesStoragePoolSpace{Total: 400 << 20, Used: 200 << 20}}, nil
}

func TestTargetDoesNotOfferTheReserveOfItsPool(t *testing.T) {
	s := &Service{cfg: Config{Storage: halfFullPool{}, Pools: halfFullPool{}}}
	s.cfg.Pool = func(name string) (storage.Pool, error) { return storage.Pool{Name: name}, nil }
	rows, _ := controllertest.Cluster()
	c, free := &checker{Service: s, view: rows.View(t)}, Capacity{}
	v := state.MovedVolume{Parent: "data", To: state.VolumePlace{Pool: "local", Project: "default", Name: "free"}}
	if err := c.checkPlace(t.Context(), &state.Move{Source: "id-2", Target: "id-1"}, v, free); err != nil || free["local"] != 180<<20 {
		t.Errorf("got %v and %v, want 180 MiB", free, err)
	}
}

func TestTargetRefusesAMoveWhoseAbortWouldDeleteUnknownData(t *testing.T) {
	s := &Service{cfg: Config{Storage: occupiedPool{}, Pools: occupiedPool{}}}
	s.cfg.Pool = func(name string) (storage.Pool, error) { return storage.Pool{Name: name}, nil }
	for _, test := range []struct {
		name, volume, snapshot                     string
		isReplicated, dropsSnapshots, hasLeftovers bool
		want                                       error
	}{
		{name: "free place", volume: "free", snapshot: "free"},
		{name: "unknown volume", volume: "taken", snapshot: "free", want: api.Conflict},
		{name: "unknown snapshot", volume: "free", snapshot: "taken", want: api.Conflict},
		{name: "snapshot of the replica", volume: "free", snapshot: "taken", isReplicated: true},
		{name: "unknown volume beside the replica", volume: "taken", snapshot: "taken", isReplicated: true, want: api.Conflict},
		{name: "snapshot that is not moved", volume: "free", snapshot: "taken", dropsSnapshots: true},
		{name: "leftovers of an earlier move", volume: "taken", snapshot: "taken", hasLeftovers: true},
	} {
		rows, _ := controllertest.Cluster()
		v := state.MovedVolume{
			Parent: "data", To: state.VolumePlace{Pool: "local", Project: "default", Name: test.volume},
			Snapshots: []string{test.snapshot}, Replicated: test.isReplicated, DropSnapshots: test.dropsSnapshots,
		}
		if test.hasLeftovers {
			rows.Add("move", state.Move{ID: "earlier", Source: "id-2", Target: "id-1", Phase: state.MoveAborted, Volumes: []state.MovedVolume{v}})
		}
		c := &checker{Service: s, view: rows.View(t)}
		if err := c.checkPlace(t.Context(), &state.Move{Source: "id-2", Target: "id-1"}, v, Capacity{}); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}
