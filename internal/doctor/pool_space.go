package doctor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller/warnings"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/storage"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

const (
	// A pool is nearly full from nearlyFullRatio, and stays so down to relievedRatio, so that its warning does not flap.
	nearlyFullRatio, relievedRatio = 0.9, 0.88
	// From fullRatio, and down to easedRatio, the problem is an error, so that the warning alerts again.
	fullRatio, easedRatio = 0.98, 0.96
	// usersTimeout bounds the wait for the usage of volumes. Those that take longer appear after a later check.
	usersTimeout = 5 * time.Second
	// maxUsers is the number of users that a problem names.
	maxUsers = 3
)

// A SpaceMeter measures the pools and volumes of this host; *storage.Manager implements it.
type SpaceMeter interface {
	PoolSpace(ctx context.Context, p storage.Pool) (space storage.Space, known bool)
	EstimateUsage(ctx context.Context, p storage.Pool, v storage.Volume) int64
	EstimateChain(ctx context.Context, p storage.Pool, chain string) int64
}

// PoolSpaces observes how full this member's pools are.
type PoolSpaces struct {
	Meter SpaceMeter
	Pools func() []storage.Pool
	// LocalVolume returns a custom volume as this member has it.
	LocalVolume func(row *state.Entity) (storage.Pool, storage.Volume, error)

	// reported has the severities that the last call of Problems has returned, by pool ID.
	reported map[string]string
}

// Measure returns the space of the available pools, by name. It blocks for less than a second.
func (s *PoolSpaces) Measure(ctx context.Context) map[string]storage.Space {
	var mu sync.Mutex
	var measuring sync.WaitGroup
	spaces := map[string]storage.Space{}
	for _, pool := range s.Pools() {
		measuring.Go(func() {
			if space, known := s.Meter.PoolSpace(ctx, pool); known {
				mu.Lock()
				defer mu.Unlock()
				spaces[pool.Name] = space
			}
		})
	}
	measuring.Wait()
	return spaces
}

// Problems returns a problem for each pool that is nearly full. It must not be called concurrently.
func (s *PoolSpaces) Problems(ctx context.Context, view *state.View, member string) (problems []api.HostProblem) {
	spaces, before := s.Measure(ctx), s.reported
	s.reported = map[string]string{}
	for _, pool := range s.Pools() {
		space := spaces[pool.Name]
		fullest := slices.MaxFunc(space.Resources(), func(a, b storage.Resource) int { return cmp.Compare(a.Ratio, b.Ratio) })
		if fullest.Ratio < relievedRatio || fullest.Ratio < nearlyFullRatio && before[pool.ID] == "" {
			continue
		}
		cause := fmt.Sprintf("the storage pool %q is nearly full: it has used %d%% of %s (%s of %s free)", pool.Name,
			int(100*fullest.Ratio), fullest.Description, textfmt.DecimalSize(space.Free), textfmt.DecimalSize(space.Size()))
		if users := largest(s.usersOf(ctx, view, member, pool), space.Used); len(users) > 0 {
			cause += warnings.LargestUsers + strings.Join(users, ", ")
		}
		severity := api.SeverityWarning
		if fullest.Ratio >= fullRatio || fullest.Ratio >= easedRatio && before[pool.ID] == api.SeverityError {
			severity = api.SeverityError
		}
		s.reported[pool.ID] = severity
		problems = append(problems, api.HostProblem{
			Severity: severity, Code: string(findings.PoolDegraded), PoolID: pool.ID, Cause: cause, Remedy: fullest.Remedy,
		})
	}
	return problems
}

// usersOf returns the bytes of the instances, custom volumes and replicas in a pool of a member, by their description.
func (s *PoolSpaces) usersOf(ctx context.Context, view *state.View, member string, pool storage.Pool) map[string]int64 {
	ctx, cancel := context.WithTimeout(ctx, usersTimeout)
	defer cancel()
	sizes := map[string]int64{}
	add := func(kind, project, name string, used int64) {
		if project != api.DefaultProject {
			name = project + "/" + name
		}
		if used > 0 {
			sizes[kind+" "+name] += used
		}
	}
	for _, i := range view.InstancesOn(member) {
		if _, devices := view.Expand(i); state.RootPool(devices) == pool.Name {
			add("instance", i.Project, i.Name, s.Meter.EstimateUsage(ctx, pool, storage.ContainerVolume(i.Root())))
		}
	}
	for _, row := range view.Entities(state.EntityVolume) {
		if row.Pool != pool.Name || row.Home() != member {
			continue
		}
		if _, volume, err := s.LocalVolume(row); err == nil {
			add("volume", row.Project, row.Name, s.Meter.EstimateUsage(ctx, pool, volume))
		}
	}
	for _, r := range view.ReplicationsOn(member) {
		i, _ := view.Instance(r.Instance)
		for _, v := range r.Volumes {
			if v.Pool == pool.Name && r.Owner != member {
				add("replica of", i.Project, i.Name, s.Meter.EstimateChain(ctx, pool, state.ReplicaChain(r.Instance, v.Parent)))
			}
		}
	}
	return sizes
}

// largest describes the users that take the most space, the largest first. The rest of the used bytes leads if it exceeds them all.
func largest(sizes map[string]int64, used int64) []string {
	describe := func(name string, size int64) string { return fmt.Sprintf("%s (%s)", name, textfmt.DecimalSize(size)) }
	names := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b)) })
	users := collect.Map(names[:min(len(names), maxUsers)], func(name string) string { return describe(name, sizes[name]) })
	rest := used
	for _, size := range sizes {
		rest -= size
	}
	if len(names) > 0 && rest > sizes[names[0]] {
		return slices.Insert(users, 0, describe("snapshots and other data", rest))
	}
	return users
}
