package presence

import (
	"context"
	"errors"
	"time"

	"incusd/api"
	"incusd/internal/cluster/settings"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/doctor"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/server/listen"
	"incusd/internal/state"
)

const (
	// announceInterval is the time between two attempts to announce the address.
	announceInterval = time.Second
	// announceTimeout limits one such attempt.
	announceTimeout = 10 * time.Second
)

// Failpoints of an address change. Each follows the step that it names.
const (
	PointAddressSaved     = "address.noted"
	PointAddressAnnounced = "address.told"
)

// Config configures an Announcer. All fields are required.
type Config struct {
	controller.Env
	// Database returns the local database; nil before the daemon has started.
	Database func() *raftstore.Store
	Local    *localstore.Store
	// ConfigLock serializes changes of the local configuration.
	ConfigLock *settings.Settings
	Listeners  *listen.Reconciler
	Clones     CloneDetector
	// Addresses checks whether this host has an address.
	Addresses doctor.AddressCheck
	// CheckTunnels rejects an address that would disconnect this member from an overlay.
	CheckTunnels func(ctx context.Context, view *state.View, member, address string) error
}

// An Announcer keeps the address in this member's row equal to the configured one.
type Announcer struct {
	cfg Config
	// retry wakes Run after an announcement with an unknown outcome.
	retry controller.Signal
}

// NewAnnouncer returns an Announcer. It retries announcements while Run runs.
func NewAnnouncer(cfg Config) *Announcer { return &Announcer{cfg: cfg, retry: controller.NewSignal()} }

// SetAddress moves this member to another address. The steps are:
//
//  1. Listen on the new address as well as the old one.
//  2. Unless skipProbe is set, let the other members probe it, and check that the overlays can use it.
//  3. Save it in the local configuration.
//  4. Announce it to the cluster.
//  5. Close the old address.
//
// A crash before step 3 changes nothing. After a later one, Run completes the move.
func (a *Announcer) SetAddress(ctx context.Context, address string, skipProbe bool) error {
	address, err := membership.MemberAddress(address)
	if err != nil {
		return err
	}
	store := a.cfg.Database()
	if store == nil {
		return api.Errorf(api.Unavailable, "Daemon is starting up")
	}
	if !store.Local().Cluster().Enabled {
		return api.Errorf(api.NotClustered, "This server is not clustered").
			WithHint("set the address of a standalone server with: incus config set core.https_address=ADDRESS")
	}
	if _, removed := store.Removal(); removed {
		return api.MemberRemoved
	}
	if err := a.cfg.Clones.check(ctx, store); err != nil {
		return err
	}
	a.cfg.ConfigLock.Lock()
	defer a.cfg.ConfigLock.Unlock()
	release, err := a.cfg.Listeners.Hold(address)
	if err != nil {
		return err
	}
	defer a.cfg.Listeners.Reconcile()
	defer release()
	probe := membership.LookNone
	if !skipProbe {
		probe = membership.LookDone
		if err := membership.CheckReached(ctx, store, a.memberName, address); err != nil {
			return err
		}
		if err := a.cfg.CheckTunnels(ctx, store.Local().View, store.ID(), address); err != nil {
			return err
		}
	}
	return a.explainNoQuorum(ctx, store, a.move(ctx, store, address, probe))
}

// explainNoQuorum adds a hint to api.NoQuorum if this host has lost its former address. When all members were renumbered
// at once, none reaches any other, and an administrator would otherwise look for the fault elsewhere.
func (a *Announcer) explainNoQuorum(ctx context.Context, store *raftstore.Store, err error) error {
	m, ok := store.Local().Member(store.ID())
	if !ok || !errors.Is(err, api.NoQuorum) {
		return err
	}
	problem := a.cfg.Addresses.Problem(ctx, m.Address)
	if problem == "" {
		return err
	}
	return api.Errorf(api.NoQuorum, "No quorum: no other member responds, and this member is not reachable at its recorded address: %s", problem).
		WithHint("if the other members' addresses have changed too, stop all daemons and apply the same new list on each with incus admin cluster edit; see docs/how-to/quorum-loss.md. "+
			"If they were all replaced, the join sets the new address: %s", state.ReturnHint(m.Name))
}

// move saves and announces the address. It restores the former address if the cluster rejects the new one. If the
// outcome is unknown, the new address stays and Run retries.
func (a *Announcer) move(ctx context.Context, store *raftstore.Store, address string, probe membership.Look) error {
	before := a.cfg.Local.Config()
	m, ok := store.Local().Member(store.ID())
	if !ok {
		return api.MemberRemoved
	}
	if err := a.cfg.Local.SetConfig(config.MovedAddresses(before, m.Address, address)); err != nil {
		return err
	}
	if err := a.cfg.Failpoint.At(PointAddressSaved); err != nil {
		return err
	}
	err := a.announce(ctx, store, address, probe)
	if errors.Is(err, api.OutcomeUnknown) {
		a.retry.Notify()
		return err
	}
	if err == nil {
		return nil
	}
	undo := map[string]string{config.ClusterAddress: before[config.ClusterAddress], config.CoreAddress: before[config.CoreAddress]}
	if undoErr := a.cfg.Local.SetConfig(undo); undoErr != nil {
		a.cfg.Log.Error("cannot restore the previous address", "err", undoErr)
	}
	return err
}

func (a *Announcer) announce(ctx context.Context, store *raftstore.Store, address string, probe membership.Look) error {
	if err := membership.Announce(ctx, store, address, probe, a.cfg.Now()); err != nil {
		return err
	}
	_ = a.cfg.Failpoint.At(PointAddressAnnounced) // too late to fail
	a.cfg.Log.Info("announced this member's address", "address", address)
	return nil
}

func (a *Announcer) memberName(id string) string {
	if m, ok := a.cfg.Store.Local().Member(id); ok {
		return m.Name
	}
	return id
}

// Run announces the configured address whenever the member's row has another one, because the address was changed while
// the daemon was stopped or a move was interrupted. It returns when ctx ends.
func (a *Announcer) Run(ctx context.Context) {
	// A member at an unknown address receives no entries, so its view does not change, and move has to wake the loop.
	loop := controller.Loop{Watch: controller.Members, Wake: a.retry}
	loop.Run(ctx, a.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		if address, pending := a.pendingAddress(pass.View); pending {
			a.tryAnnounce(ctx, address)
			pass.RepeatIn(announceInterval)
		}
		return nil
	})
}

// pendingAddress returns the configured address, and whether the member's row has another one.
func (a *Announcer) pendingAddress(view *raftstore.View) (address string, pending bool) {
	configured := a.cfg.Local.Config()[config.ClusterAddress]
	m, ok := view.Member(a.cfg.Store.ID())
	if configured == "" || !ok || !view.Cluster().Enabled {
		return "", false
	}
	address = config.CanonicalAddress(configured, config.DefaultPort)
	return address, address != m.Address
}

// tryAnnounce announces the address, unless the configuration is being changed or this server is a clone.
func (a *Announcer) tryAnnounce(ctx context.Context, address string) {
	if !a.cfg.ConfigLock.TryLock() {
		return
	}
	defer a.cfg.ConfigLock.Unlock()
	if now, pending := a.pendingAddress(a.cfg.Store.Local()); !pending || now != address {
		return
	}
	store := a.cfg.Database()
	if a.cfg.Clones.check(ctx, store) != nil {
		return
	}
	attempt, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	if err := a.announce(attempt, store, address, membership.LookDue); err != nil && ctx.Err() == nil {
		a.cfg.Log.Warn("cannot announce this member's address; retrying", "address", address, "err", err)
	}
}
