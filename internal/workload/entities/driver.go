package entities

import (
	"context"
	"fmt"
	"slices"

	"incusd/internal/localstore"
	"incusd/internal/state"
)

// drivers has a row for each kind of entity, in the order in which they are created: a pool comes before the volumes on
// it. A new kind needs a driver in a file of its own, and a row here.
var drivers = []struct {
	kind string
	driver
}{
	{state.EntityPool, poolDriver{}},
	{state.EntityNetwork, networkDriver{}},
	{state.EntityVolume, volumeDriver{}},
}

// driverOf returns the driver of a kind. For a kind that this version does not know, it is one whose every action
// fails with an error that names the kind.
func driverOf(kind string) driver {
	if at := orderOf(kind); at >= 0 {
		return drivers[at].driver
	}
	return unknownDriver{kind}
}

// kinds lists the kinds of entities in the order in which they are created.
func kinds() []string {
	var out []string
	for _, row := range drivers {
		out = append(out, row.kind)
	}
	return out
}

// orderOf returns the place of a kind in that order, or -1 for a kind that this version does not know.
func orderOf(kind string) int { return slices.Index(kinds(), kind) }

// A driver implements one kind of entity: how a Machine creates, changes and removes it, and what that depends on. It
// receives the member's record of the entity, which is written before the entity is created.
type driver interface {
	// queue names the queue that has the work on the entity; see queues.
	queue(pool, name string) string
	// holds names what other queues may have to wait for until the work on the entity is done. leaving is true if
	// the entity is to be removed.
	holds(n localstore.Resource, leaving bool) []string
	// needs names what the entity has to wait for as long as another queue holds it. changes is true if the entity is
	// to be created or changed, and false if it is only started.
	needs(n localstore.Resource, changes bool) []string

	// check reports why create would fail, without changing anything.
	check(ctx context.Context, m *Machine, n localstore.Resource) error
	// create creates the entity, and returns the keys whose values it has chosen. After a failure, remove cleans up.
	create(ctx context.Context, m *Machine, n localstore.Resource) (chosen map[string]string, err error)
	// start activates an entity that was created before this process started. It is idempotent.
	start(ctx context.Context, m *Machine, n localstore.Resource) error
	// startsFirst reports whether an entity must be usable before it can be changed.
	startsFirst() bool
	// update changes the entity to next, and returns keys as create does. After a failure, the Machine calls it again
	// to roll back to before, unless the error is untouched or halfChanged.
	update(ctx context.Context, m *Machine, before, next localstore.Resource) (chosen map[string]string, err error)
	// remove removes the entity, even a partly created one. It is idempotent. An untouched error means that the entity
	// is still intact.
	remove(ctx context.Context, m *Machine, n localstore.Resource) error

	// takeOver looks for the entity on the disks of the former member n.Mark, activates it and returns its record. If
	// it is missing, found is false, and next is the record of its replacement.
	takeOver(ctx context.Context, m *Machine, n localstore.Resource) (next localstore.Resource, found bool, err error)
}

// A sharedDriver is the driver of a kind of which every member has a part, with configuration keys of its own. A server
// that joins a cluster creates its part before it becomes a member.
type sharedDriver interface {
	driver
	// isOwnKey reports whether the key is member-specific.
	isOwnKey(ofType, key string) bool
	// ownKeys lists the member-specific keys that a joining server can set, for messages.
	ownKeys(ofType string) []string
	// withOwn adds the values that a joining server gives for its own keys. It returns them as checked, too.
	withOwn(g goal, own map[string]string) (goal, map[string]string, error)
	// checkServer checks the requirements of a joining server that do not depend on its existing resources.
	checkServer(ctx context.Context, m *Machine, g goal) error
}

// sharedKinds lists the kinds of which every member has a part.
func sharedKinds() []string {
	return slices.DeleteFunc(kinds(), func(kind string) bool {
		_, ok := driverOf(kind).(sharedDriver)
		return !ok
	})
}

// isOwnKey reports whether a configuration key is member-specific.
func isOwnKey(kind, ofType, key string) bool {
	d, ok := driverOf(kind).(sharedDriver)
	return ok && d.isOwnKey(ofType, key)
}

// untouched is the error of a driver that has changed nothing, or has undone what it changed.
type untouched struct{ error }

func (u untouched) Unwrap() error { return u.error }

// halfChanged is the error of a change that could be neither completed nor rolled back. Starting the entity restores
// its recorded state.
type halfChanged struct{ error }

func (h halfChanged) Unwrap() error { return h.error }

// unknownDriver is the driver of a kind that only a newer version knows.
type unknownDriver struct{ kind string }

func (d unknownDriver) err() error {
	return fmt.Errorf("the kind %q requires a newer version of incusd", d.kind)
}

func (d unknownDriver) queue(_, name string) string                                { return d.kind + " " + name }
func (unknownDriver) holds(localstore.Resource, bool) []string                     { return nil }
func (unknownDriver) needs(localstore.Resource, bool) []string                     { return nil }
func (unknownDriver) startsFirst() bool                                            { return false }
func (d unknownDriver) check(context.Context, *Machine, localstore.Resource) error { return d.err() }
func (d unknownDriver) create(context.Context, *Machine, localstore.Resource) (map[string]string, error) {
	return nil, d.err()
}
func (d unknownDriver) start(context.Context, *Machine, localstore.Resource) error { return d.err() }
func (d unknownDriver) update(context.Context, *Machine, localstore.Resource, localstore.Resource) (map[string]string, error) {
	return nil, untouched{d.err()}
}
func (d unknownDriver) remove(context.Context, *Machine, localstore.Resource) error { return d.err() }
func (d unknownDriver) takeOver(_ context.Context, _ *Machine, n localstore.Resource) (localstore.Resource, bool, error) {
	return n, false, d.err()
}
