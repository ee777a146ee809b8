package settings

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/config/support"
	"incusd/internal/controller"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// A Config has the parts that Settings need.
type Config struct {
	controller.Env
	Local *localstore.Store
	// Listen makes the listeners follow local keys that are not saved yet. If they cannot, nothing changes.
	Listen func(local map[string]string) error
	// ListenAgain makes the listeners follow the saved local keys.
	ListenAgain func()
	// Check refuses local keys that name something which this server does not have.
	Check func(view *raftstore.View, local map[string]string) error
	// Prepare tests changes of the cluster's keys on the members, before anything is changed.
	Prepare func(ctx context.Context, cluster map[string]string) error
	// Changed is called after a change that no other member learns of.
	Changed func(state.Event)
}

// Settings are the configuration of a server. Code that changes local keys, or the addresses in them, without Update
// must hold the lock meanwhile.
type Settings struct {
	sync.Mutex
	cfg Config
}

// New returns the settings that cfg describes.
func New(cfg Config) *Settings { return &Settings{cfg: cfg} }

// Effective returns all keys that are set, as v has them.
func (s *Settings) Effective(v *raftstore.View) map[string]string {
	all := s.cfg.Local.Config()
	maps.Copy(all, v.Config())
	return all
}

// Update changes all given keys, or none. In this order it opens the listeners, saves this server's own keys, and
// commits the cluster's keys: only the first two steps can be undone. If Update is interrupted in between, the caller has
// got no answer, and can repeat the change without harm.
func (s *Settings) Update(ctx context.Context, set map[string]string, replace bool, match func(map[string]string) error, requestor *api.EventRequestor) error {
	if own, _ := config.Split(set); replace || len(own) > 0 {
		s.Lock()
		defer s.Unlock()
	}
	view, changes, err := s.plan(ctx, set, replace, match)
	if err != nil {
		return err
	}
	if err := checkWebhooks(ctx, view, changes); err != nil {
		return err
	}
	support.Warn(ctx, support.Warnings(nil, changes, "", config.GapOf))
	if address, ok := changes[config.ClusterAddress]; ok && view.Cluster().Enabled &&
		config.CanonicalAddress(address, config.DefaultPort) == s.cfg.Local.Config()[config.ClusterAddress] {
		// A member has saved the address with its port. A file that is applied again may lack the port.
		delete(changes, config.ClusterAddress)
	}
	if len(changes) == 0 {
		return nil
	}
	local, cluster := config.Split(changes)
	if err := s.checkLocal(view, local); err != nil {
		return err
	}
	if err := s.cfg.Prepare(ctx, cluster); err != nil {
		return err
	}
	undo, err := s.SetLocal(local)
	if err != nil {
		return err
	}
	if err := s.commit(ctx, view, cluster, match != nil, requestor); err != nil {
		return takenBack(err, local, undo)
	}
	if len(cluster) == 0 { // otherwise the applied entry causes the event
		s.cfg.Changed(state.Event{Action: "config-updated", Source: "/1.0", Requestor: requestor})
	}
	return nil
}

// takenBack undoes the change of this server's own keys after the cluster has refused the other keys. The error then
// says what has changed. If the cluster's outcome is unknown, takenBack undoes nothing.
func takenBack(err error, local map[string]string, undo func() error) error {
	if len(local) == 0 {
		return err
	}
	keys := strings.Join(slices.Sorted(maps.Keys(local)), ", ")
	if errors.Is(err, api.OutcomeUnknown) {
		return fmt.Errorf("%w; on this server %s has changed", err, keys)
	}
	if undoErr := undo(); undoErr != nil {
		return fmt.Errorf("%w; on this server %s has changed and could not be rolled back: %v", err, keys, undoErr)
	}
	return err
}

// plan finds out which keys change, and returns the view on which the change is based. Keys that have the wanted
// value already are left out. That, and the caller's match, must be checked in a linearizable view.
func (s *Settings) plan(ctx context.Context, set map[string]string, replace bool, match func(map[string]string) error) (*raftstore.View, map[string]string, error) {
	if match == nil && !replace {
		view, err := s.cfg.Store.Basis(ctx)
		if err != nil {
			return nil, nil, err
		}
		now := s.cfg.Local.Config()
		maps.Copy(now, view.ConfigOf(slices.Collect(maps.Keys(set))...)) // the cost must not grow with the other keys
		changes, err := changesOf(now, set, false)
		if err != nil || len(changes) == len(set) {
			return view, changes, err
		}
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	now := s.Effective(view)
	if match != nil {
		if err := match(now); err != nil {
			return nil, nil, err
		}
	}
	changes, err := changesOf(now, set, replace)
	return view, changes, err
}

// changesOf checks the new values, and returns those that differ from now. The value "" unsets a key. With replace,
// known keys that set does not name return to their defaults. Keys that begin with "user." stay, because a tool that
// manages some keys does not know what others have noted there.
func changesOf(now, set map[string]string, replace bool) (map[string]string, error) {
	want := maps.Clone(set)
	if want == nil {
		want = make(map[string]string)
	}
	if replace {
		for k := range now {
			if _, ok := want[k]; !ok && !strings.HasPrefix(k, "user.") {
				want[k] = ""
			}
		}
	}
	maps.DeleteFunc(want, func(k, v string) bool { return now[k] == v && v != "" })
	normal, err := config.Validate(now, want)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(normal, func(k, v string) bool { return now[k] == v })
	return normal, seal(now, normal)
}

// seal replaces new values of secret keys by their hash. It leaves out values that a client has sent back in the
// masked form in which they are shown.
func seal(now, changes map[string]string) error {
	for key, value := range changes {
		switch {
		case value == "":
		case !config.IsPlaceholder(key, value):
			if config.IsHashed(key) {
				changes[key] = trust.HashPassword(value)
			}
		case now[key] != "" && value == config.Shown(key, now[key]):
			delete(changes, key)
		case strings.HasSuffix(key, "password"):
			return api.Errorf(api.ConfigInvalid, "cannot set '%s': %q is the placeholder for an existing password, but no password is set", key, value).
				WithHint("choose another password")
		default:
			return api.Errorf(api.ConfigInvalid, "cannot set '%s': the value has the placeholder for the hidden part of another address", key).
				WithHint("give the complete address")
		}
	}
	return nil
}

// checkWebhooks refuses a logging target whose keys do not fit together, and warns of one that has no effect yet.
func checkWebhooks(ctx context.Context, view *raftstore.View, changes map[string]string) error {
	for key, value := range changes {
		isType := strings.HasPrefix(key, config.LoggingPrefix) && strings.HasSuffix(key, ".target.type")
		if isType && config.IsChat(value) && !view.Has(state.FeatureChats) {
			return api.Errorf(api.UpgradeUnfinished, "A logging target cannot have the type %s until all members are upgraded", value)
		}
	}
	after := collect.Merge(view.ConfigFrom(config.LoggingPrefix), changes)
	warnings, err := config.CheckWebhooks(after, changes)
	support.Warn(ctx, warnings)
	return err
}

func (s *Settings) checkLocal(view *raftstore.View, local map[string]string) error {
	if _, ok := local[config.ClusterAddress]; ok && view.Cluster().Enabled {
		return api.Errorf(api.ConfigInvalid, "Changing cluster.https_address is currently not supported").WithCode(500).
			WithHint("run this command on the member: incus admin cluster set-address ADDRESS")
	}
	return s.cfg.Check(view, local)
}

// SetLocal makes the listeners follow this server's own keys, and saves the keys. It returns a function that undoes
// both. If there are any keys, the caller must hold the lock.
func (s *Settings) SetLocal(local map[string]string) (undo func() error, err error) {
	before := s.cfg.Local.Config()
	back := make(map[string]string, len(local))
	for key := range local {
		back[key] = before[key]
	}
	listenAgain := func() {}
	if touches(local, config.CoreAddress, config.ClusterAddress, config.MetricsAddress) {
		after := maps.Clone(before)
		maps.Copy(after, local)
		if err := s.cfg.Listen(after); err != nil {
			return nil, err
		}
		listenAgain = s.cfg.ListenAgain
	}
	// The listeners follow once more after the keys are saved: if the database was replaced meanwhile, the listeners
	// have followed the old keys again.
	defer listenAgain()
	if err := s.cfg.Local.SetConfig(local); err != nil {
		return nil, err
	}
	return func() error {
		defer listenAgain()
		return s.cfg.Local.SetConfig(back)
	}, nil
}

func touches(set map[string]string, keys ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { _, ok := set[key]; return ok })
}

// commit changes the cluster's keys. If the caller has checked the configuration, the change fails unless that
// configuration is still the present one.
func (s *Settings) commit(ctx context.Context, view *raftstore.View, cluster map[string]string, judged bool, requestor *api.EventRequestor) error {
	if len(cluster) == 0 {
		return nil
	}
	body := state.ConfigSet{Set: cluster}
	if judged {
		body.Expect = view.ConfigHash()
	}
	return s.cfg.Propose(ctx, state.KindConfigSet, body, requestor)
}
