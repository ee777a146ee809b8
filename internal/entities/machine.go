package entities

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"incusd/api"
	"incusd/internal/keyedmutex"
	"incusd/internal/localstore"
	"incusd/internal/network"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// Points at which a Machine calls MachineConfig.Failpoint. Each names what was just done.
const (
	PointMakeNoted    = "entity.make.noted"
	PointMade         = "entity.make.made"
	PointMakeFinished = "entity.make.finished"
	PointRemoved      = "entity.remove.removed"
)

// Notes are what this server has noted of the entities that it has made. They outlive restarts and changes of the
// replica.
type Notes interface {
	// Made returns copies of all notes, by ID.
	Made() []localstore.Made
	MadeOf(id string) (localstore.Made, bool)
	// MadeNamed returns the notes of one kind and name, of all replicas.
	MadeNamed(kind, name string) []localstore.Made
	SetMade(localstore.Made) error
	ClearMade(id string) error
}

// StorageDrivers make pools and volumes on this machine; see *storage.Manager.
type StorageDrivers interface {
	Supported() []api.StorageDriverInfo
	CheckDriver(ctx context.Context, driver string) error
	CheckPool(ctx context.Context, p storage.Pool) error
	CreatePool(ctx context.Context, p storage.Pool) (map[string]string, error)
	MountPool(ctx context.Context, p storage.Pool) error
	FindPool(ctx context.Context, p storage.Pool) (config map[string]string, ok bool)
	ReleasePool(ctx context.Context, p storage.Pool) error
	ReplacementConfig(p storage.Pool) map[string]string
	UpdatePool(ctx context.Context, before, next storage.Pool) (map[string]string, error)
	DeletePool(ctx context.Context, p storage.Pool) error
	PoolResources(ctx context.Context, p storage.Pool) (*api.ResourcesStoragePool, error)
	CheckVolume(ctx context.Context, p storage.Pool, v storage.Volume) error
	CreateVolume(ctx context.Context, p storage.Pool, v storage.Volume, fill storage.Filler) error
	UpdateVolume(ctx context.Context, p storage.Pool, before, next storage.Volume) error
	DeleteVolume(ctx context.Context, p storage.Pool, v storage.Volume) error
	VolumeUsage(ctx context.Context, p storage.Pool, v storage.Volume) (used, total int64, err error)
}

// NetworkDrivers make networks on this machine; see *network.Manager.
type NetworkDrivers interface {
	FillIn(kind string, config map[string]string) (map[string]string, error)
	Check(ctx context.Context, n network.Network) error
	Create(ctx context.Context, n network.Network) error
	Start(ctx context.Context, n network.Network) error
	Update(ctx context.Context, before, next network.Network) error
	Delete(ctx context.Context, n network.Network) error
	Interfaces() ([]api.Network, error)
	State(name string) (*api.NetworkState, error)
	Leases(n network.Network) ([]api.NetworkLease, error)
}

// MachineConfig is what a Machine works with. All but Needed and Failpoint are required.
type MachineConfig struct {
	Notes   Notes
	Storage StorageDrivers
	Network NetworkDrivers
	// Needed, if set, returns the setting of this server that names a custom volume of the default project, or "".
	Needed func(pool, volume string) (setting string)
	// Failpoint, if set, is called after each step, and may return an error to stop there. It is for tests.
	Failpoint func(point string) error
}

// A Machine makes, changes and removes entities on this server. It notes each step before and after, so that nothing is
// forgotten in a crash. It does the work of one queue in order, whoever asks for it.
type Machine struct {
	cfg    MachineConfig
	queues keyedmutex.Mutex
	// usable has the IDs of the entities that were made or started since this process began.
	usable idSet
}

// NewMachine returns a Machine.
func NewMachine(cfg MachineConfig) *Machine { return &Machine{cfg: cfg} }

func (m *Machine) failpoint(point string) error {
	if m.cfg.Failpoint == nil {
		return nil
	}
	return m.cfg.Failpoint(point)
}

// note returns this member's note of an entity.
func (m *Machine) note(id string) (localstore.Made, bool) { return m.cfg.Notes.MadeOf(id) }

// turn blocks until nobody else works on the queue of the entity, and returns what ends the turn.
func (m *Machine) turn(n localstore.Made) (end func()) {
	return m.queues.Lock(driverOf(n.Kind).queue(n.Pool, n.Name))
}

// check finds out what would keep the entity from being made. It changes nothing.
func (m *Machine) check(ctx context.Context, g goal) error {
	return driverOf(g.Kind).check(ctx, m, g.note())
}

// make makes an entity and returns its note. It first removes what an earlier try has left. If the entity turns out
// to be impossible before anything was made, there is no note of it.
func (m *Machine) make(ctx context.Context, g goal) (localstore.Made, error) {
	n := g.note()
	defer m.turn(n)()
	if old, ok := m.note(n.ID); ok {
		if old.Mark != "" {
			return old, nil // it was found on a disk as a whole, and must not be made anew
		}
		if err := m.clear(ctx, old); err != nil {
			return n, fmt.Errorf("remove what an earlier try has left: %w", err)
		}
	}
	n, found, err := m.takeOver(ctx, n)
	if found || err != nil {
		m.usable.set(n.ID, err == nil)
		return n, err
	}
	d := driverOf(n.Kind)
	if err := d.check(ctx, m, n); err != nil {
		return n, err
	}
	if err := m.cfg.Notes.SetMade(n); err != nil {
		return n, err
	}
	if err := m.failpoint(PointMakeNoted); err != nil {
		return n, err
	}
	chosen, err := d.create(ctx, m, n)
	if err != nil {
		return n, m.undo(ctx, n, err)
	}
	if err := m.failpoint(PointMade); err != nil {
		return n, err
	}
	n.Config, n.Done = merged(n.Config, chosen), true
	if err := m.cfg.Notes.SetMade(n); err != nil {
		return n, m.undo(ctx, n, err)
	}
	m.usable.set(n.ID, true)
	return n, m.failpoint(PointMakeFinished)
}

// undo removes what is left of an entity that could not be made, and returns why it could not.
func (m *Machine) undo(ctx context.Context, n localstore.Made, why error) error {
	// The reason may be that the time is over; removing needs time of its own.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTime)
	defer cancel()
	if err := m.clear(ctx, n); err != nil {
		return fmt.Errorf("%w (and what was begun could not be removed: %w)", why, err)
	}
	return why
}

// clear removes an entity and its note.
func (m *Machine) clear(ctx context.Context, n localstore.Made) error {
	if err := driverOf(n.Kind).remove(ctx, m, n); err != nil {
		return err
	}
	if err := m.failpoint(PointRemoved); err != nil {
		return err
	}
	m.usable.set(n.ID, false)
	return m.cfg.Notes.ClearMade(n.ID)
}

// checkUnneeded refuses to remove or rename a volume that a setting of this server names.
func (m *Machine) checkUnneeded(n localstore.Made) error {
	if m.cfg.Needed == nil || n.Kind != state.EntityVolume || n.Project != api.DefaultProject {
		return nil
	}
	if setting := m.cfg.Needed(n.Pool, n.Name); setting != "" {
		return untouched{api.Errorf(api.InUse, "The storage volume is used by this server: %s names it", setting).WithHint("unset that first: incus config unset %s", setting)}
	}
	return nil
}

// remove removes an entity. It is harmless if nothing is left of it.
func (m *Machine) remove(ctx context.Context, n localstore.Made) error {
	defer m.turn(n)()
	return m.clear(ctx, n)
}

// change makes an entity what the goal says, and returns its note. When it fails, the entity is what it was before,
// and so is its note.
func (m *Machine) change(ctx context.Context, before localstore.Made, g goal) (localstore.Made, error) {
	if before.Name != g.Name {
		if err := m.checkUnneeded(before); err != nil {
			return before, err
		}
	}
	next := g.note()
	defer m.turn(next)()
	next.Mark, next.Used = before.Mark, before.Mark != ""
	chosen, err := driverOf(next.Kind).update(ctx, m, before, next)
	if err == nil {
		changed := next
		changed.Config, changed.Done = merged(next.Config, chosen), true
		if err = m.cfg.Notes.SetMade(changed); err == nil {
			m.usable.set(next.ID, true)
			return changed, nil
		}
	}
	if err = m.goBack(ctx, before, next, err); errors.As(err, new(halfChanged)) {
		m.usable.set(next.ID, false)
	}
	return before, err
}

// goBack makes an entity again what it was before a change that failed, and returns why the change failed.
func (m *Machine) goBack(ctx context.Context, before, next localstore.Made, why error) error {
	if errors.As(why, new(untouched)) || errors.As(why, new(halfChanged)) {
		return why
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTime)
	defer cancel()
	if _, err := driverOf(next.Kind).update(ctx, m, next, before); err != nil {
		return halfChanged{fmt.Errorf("%w (and it could not be made again what it was: %w)", why, err)}
	}
	return why
}

// start makes an entity usable that was made before this process began.
func (m *Machine) start(ctx context.Context, n localstore.Made) error {
	defer m.turn(n)()
	err := driverOf(n.Kind).start(ctx, m, n)
	m.usable.set(n.ID, err == nil)
	if err == nil && n.Mark != "" && !n.Used {
		n.Used = true
		return m.cfg.Notes.SetMade(n)
	}
	return err
}

// merged returns a copy of config with the keys of more.
func merged(config, more map[string]string) map[string]string {
	out := make(map[string]string, len(config)+len(more))
	maps.Copy(out, config)
	maps.Copy(out, more)
	return out
}
