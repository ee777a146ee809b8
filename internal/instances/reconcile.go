package instances

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/instances/spec"
	"incusd/internal/instances/validate"
	"incusd/internal/keyedmutex"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// adaptAgainTime is how long a container waits for another try to give it what it could not have.
const adaptAgainTime = 30 * time.Second

// adapted knows how far running containers are what their instances, with their profiles, are to be.
type adapted struct {
	// turns let one goroutine at a time change what an instance is to be, or its container.
	locks keyedmutex.Mutex
	mu    sync.Mutex
	all   map[string]adaption // by the instance's ID
}

// An adaption is the last try to give a container what its instance is to have.
type adaption struct {
	to expansion
	// missing says what the container could not have. Until the time again it is not tried again.
	missing string
	again   time.Time
}

// expansion is a hash of an instance's configuration and devices with those of its profiles.
type expansion [sha256.Size]byte

func expansionOf(view *raftstore.View, i *state.Instance) expansion {
	config, all := view.Expand(i)
	text, _ := json.Marshal([]any{config, all, spec.OptionalDevices(all), spec.BridgeConfigs(view.View, i.Project, all)}) // maps of strings always have a text
	return sha256.Sum256(text)
}

func (a *adapted) last(id string) adaption {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.all[id]
}

// note remembers a try, and reports whether something else is missing than before.
func (a *adapted) note(id string, done adaption) (news bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.all == nil {
		a.all = map[string]adaption{}
	}
	news = a.all[id].missing != done.missing
	a.all[id] = done
	return news
}

// forget lets the container be compared with its instance again.
func (a *adapted) forget(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.all, id)
}

// keepAdapted gives the running containers of this member what their instances and profiles say, whenever those change.
// What changed while this member was away is found at the start.
func (s *Service) keepAdapted(ctx context.Context) {
	for {
		var changed <-chan struct{}
		done, begun, optional := false, time.Now(), spec.HostDevices{}
		if view := s.cfg.Store.Local(); view != nil {
			changed = view.WatchEntities()
			for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
				if i.Running {
					_, devices := view.Expand(i)
					maps.Copy(optional, spec.OptionalDevices(devices))
				}
			}
			done = s.adaptAll(ctx, view)
			done = s.releaseLeases(ctx, "") && done
		}
		pause := 9 * time.Since(begun) // so that many changes take a tenth of a processor, and not all of it
		var retry <-chan time.Time
		if !done {
			retry = time.After(adaptAgainTime)
		}
		watching, cancel := context.WithCancel(ctx)
		select {
		case <-changed:
		case <-optional.Watch(watching):
		case <-retry:
		case <-ctx.Done():
		}
		if cancel(); ctx.Err() != nil {
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// adaptAll adapts the containers whose instances have changed, and reports whether all have what they should.
func (s *Service) adaptAll(ctx context.Context, view *raftstore.View) (done bool) {
	var changed []*state.Instance
	done = true
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		last := s.adapted.last(i.ID)
		if s.isCutOff(i) { // this member has learnt only now what was begun before it was restarted
			s.Look()
		}
		switch {
		case !i.Running || i.Phase != state.InstanceCreated:
		case last.to != expansionOf(view, i), last.missing != "" && !time.Now().Before(last.again):
			changed = append(changed, i)
		case last.missing != "":
			done = false
		}
	}
	return len(s.adaptThese(ctx, changed)) == 0 && done
}

// AdaptUsers gives the running containers of this member what a profile says now. It returns the reasons why some do not
// have all of that, by the IDs of their instances. Those are tried again later.
func (s *Service) AdaptUsers(ctx context.Context, project, profile string) (map[string]string, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	users := slices.DeleteFunc(view.InstancesOn(s.cfg.Store.ID()), func(i *state.Instance) bool {
		return !i.Running || view.Owner(i.Project, state.FeatureProfiles) != project || !slices.Contains(i.Profiles, profile)
	})
	reasons := map[string]string{}
	for id, err := range s.adaptThese(ctx, users) {
		reasons[id] = api.AsError(err).Message
	}
	return reasons, nil
}

// adaptThese adapts the containers of several instances, and returns the reasons for what they do not have.
func (s *Service) adaptThese(ctx context.Context, all []*state.Instance) map[string]error {
	var mu sync.Mutex
	var working sync.WaitGroup
	failed := map[string]error{}
	room := make(chan struct{}, atOnce)
	for _, i := range all {
		room <- struct{}{}
		working.Go(func() {
			defer func() { <-room }()
			defer s.adapted.locks.Lock(i.ID)()
			if err := s.adaptToRow(ctx, i.ID); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failed[i.ID] = err
			}
		})
	}
	working.Wait()
	return failed
}

// adaptToRow gives a running container what the cluster says of its instance now, as far as it can be had. Otherwise the
// error has the reasons, and keepAdapted tries again. The caller has the instance's turn.
func (s *Service) adaptToRow(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTime)
	defer cancel()
	view, i, err := s.find(ctx, id)
	if errors.Is(err, api.NotFound) {
		s.adapted.forget(id)
		return nil
	}
	if err != nil {
		return err
	}
	next := i.Clone()
	volatile, err := spec.AssignNICs(view.View, next) // a profile may have got one
	if err != nil {
		return err
	}
	done, missing := adaption{to: expansionOf(view, i)}, runtime.Missing{}
	err = s.adapt(ctx, view, next, func(string) bool { return false }, missing, volatile)
	err = errors.Join(err, s.noteVolatile(ctx, i, volatile))
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		err = errors.Join(err, missing[name])
	}
	if err != nil {
		done.missing, done.again = err.Error(), time.Now().Add(adaptAgainTime)
	}
	if s.adapted.note(id, done) && err != nil {
		s.cfg.Log.Warn("a container does not have all that it should; it is tried again", "instance", i.Name, "project", i.Project, "err", err)
	}
	return err
}

// adapt gives a running container what its instance is to have. See runtime.Change for must and missing. The keys that
// change with the container are added to volatile.
func (s *Service) adapt(ctx context.Context, view *raftstore.View, i *state.Instance, must func(device string) bool, missing runtime.Missing, volatile map[string]string) error {
	now, err := s.cfg.Runtime.State(nameOf(i))
	if err != nil || now.PID == 0 {
		return err
	}
	refuse := func(name string, err error) error {
		err = validate.DeviceError(name, err)
		if must(name) {
			return err
		}
		missing[name] = err
		return nil
	}
	container, err := s.wanted(ctx, view, i, refuse)
	if err != nil {
		return err
	}
	// A limit that is already stored, as by a profile, cannot be refused, and the project counts on it.
	if p, ok := view.Project(i.Project); ok && p.Config["limits.memory"] != "" {
		container.ForceMemory = !must("")
	}
	if container.NICs, err = spec.RuntimeNICs(view.View, i, refuse); err != nil {
		return err
	}
	if err := s.cfg.Runtime.Change(ctx, container, must, missing, plugs{nics: s.cfg.NICs, volatile: volatile}); err != nil {
		if now, stateErr := s.cfg.Runtime.State(nameOf(i)); stateErr == nil && now.PID == 0 {
			return nil // it has ended meanwhile, and its next start gives it all
		}
		return err
	}
	s.refreshCarriers(i, volatile)
	return nil
}
