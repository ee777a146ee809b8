package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

const (
	// idlePeriod is the time over which the idle cost of a large cluster is measured.
	idlePeriod = 30 * time.Second
	// scaleSamples is the number of timed lists and launches.
	scaleSamples = 7
	// launchEffects is the time after a launch in which the other members' work for it ends.
	launchEffects = 3 * time.Second
	// crowdedSize is the number of members above which their work on one host would cause elections. They then get a longer
	// election timeout, and time to finish the work of one command before the next. All but the first databaseMembers, which
	// vote or stand by, also get a lower priority.
	crowdedSize, databaseMembers = 20, 5

	rowScaleLeaderCPU   = "at size: CPU of the idle leader per second"
	rowScaleMemberCPU   = "at size: CPU of the idle newest member per second"
	rowScaleMemory      = "at size: resident memory"
	rowScaleList        = "at size: list of all containers, with addresses"
	rowScaleLaunch      = "at size: launch"
	rowScaleLaunchCPU   = "at size: CPU of all daemons for a launch, above their idle cost"
	rowScaleRestart     = "at size: restart of a daemon, until its list has all containers running"
	rowScaleJoin        = "at size: join of one more member"
	rowScaleEvacuation  = "at size: evacuation of a member, per container"
	rowScaleLeaderDeath = "at size: leader killed, to the next write"
)

// scale measures an overlay of -size members that run -containers containers.
func (s *system) scale(ctx context.Context) error {
	if err := containerSupport(); err != nil {
		return err
	}
	var l lan
	defer l.close()
	defer s.shutDown()
	if err := s.formOverlay(ctx, &l, "scale", s.size); err != nil {
		return err
	}
	join := func(ctx context.Context) error { return s.joinOneMore(ctx, &l) }
	for _, step := range []step{
		{name: "launches", run: s.populate}, {name: "idle", run: s.idleCost}, {name: "commands", run: s.commandsAtSize},
		{name: "restart", run: s.restartAtSize}, {name: "evacuation", run: s.evacuateAtSize}, {name: "join", run: join},
		{name: "leader change", run: s.killLeaderAtSize},
	} {
		if err := s.awaitQuiet(ctx); err != nil {
			return err
		}
		if err := step.announceAndRun(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitQuiet waits until the members of a crowded host leave a third of the CPUs idle, or for ten seconds.
func (s *system) awaitQuiet(ctx context.Context) error {
	if len(s.running) <= crowdedSize {
		return nil
	}
	const window = 500 * time.Millisecond
	last, deadline := time.Duration(0), time.Now().Add(10*time.Second)
	return poll(ctx, window, func() (bool, error) {
		before := last
		var err error
		last, err = totalCPU(s.pids()...)
		return last-before < window*time.Duration(runtime.NumCPU())*2/3 || time.Now().After(deadline), err
	})
}

// populate launches the containers, and waits until all have their addresses.
func (s *system) populate(ctx context.Context) error {
	started, first := time.Now(), s.running[0]
	for n := range s.containers {
		if _, err := first.incus(ctx, "", "launch", "-q", "dhcp", fmt.Sprint("resident", n)); err != nil {
			return err
		}
		if err := s.awaitQuiet(ctx); err != nil {
			return err
		}
	}
	s.results.note("%d members; %d launches in a row took %s.", s.size, s.containers, short(time.Since(started)))
	return first.awaitListed(ctx, "4", "(eth0)", s.containers)
}

// awaitListed waits until a column of incus list has a text at least n times.
func (m *member) awaitListed(ctx context.Context, column, text string, n int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	found := 0
	err := poll(ctx, 50*time.Millisecond, func() (bool, error) {
		list, err := m.incus(ctx, "", "list", "-c", column, "-f", "csv")
		found = strings.Count(list, text)
		return err == nil && found >= n, nil
	})
	if err != nil {
		return fmt.Errorf("wait until %d containers are listed with %s, and not only %d: %w", n, text, found, err)
	}
	return nil
}

func (s *system) idleCost(ctx context.Context) error {
	leader, others, err := s.leader(ctx)
	if err != nil {
		return err
	}
	if err := s.loadDuring(ctx, leader, rowScaleLeaderCPU, idlePeriod); err != nil {
		return err
	}
	if err := s.loadDuring(ctx, others[len(others)-1], rowScaleMemberCPU, idlePeriod); err != nil {
		return err
	}
	return s.results.memory(rowScaleMemory, s.pids()...)
}

func (s *system) commandsAtSize(ctx context.Context) error {
	if err := timeCommand(ctx, []*system{s}, rowScaleList, scaleSamples, "list"); err != nil {
		return err
	}
	for n := range scaleSamples {
		idle, err := s.cpuDuring(ctx, func() error { return nil })
		if err != nil {
			return err
		}
		started := time.Now()
		busy, err := s.cpuDuring(ctx, func() error {
			return timeCommand(ctx, []*system{s}, rowScaleLaunch, 1, fmt.Sprint("launch -q dhcp late", n))
		})
		if err != nil {
			return err
		}
		s.results.durations(rowScaleLaunchCPU, busy-time.Duration(float64(idle)*float64(time.Since(started))/float64(launchEffects)))
	}
	return nil
}

// cpuDuring returns the CPU time of all daemons during a call, and for launchEffects after it.
func (s *system) cpuDuring(ctx context.Context, call func() error) (time.Duration, error) {
	before, err := totalCPU(s.pids()...)
	if err != nil {
		return 0, err
	}
	if err := errors.Join(call(), sleep(ctx, launchEffects)); err != nil {
		return 0, err
	}
	after, err := totalCPU(s.pids()...)
	return after - before, err
}

func (s *system) restartAtSize(ctx context.Context) error {
	m := s.running[len(s.running)-1]
	m.kill()
	started := time.Now()
	if err := m.startOnHost(ctx); err != nil {
		return err
	}
	if err := m.awaitListed(ctx, "s", "RUNNING", s.containers+scaleSamples); err != nil {
		return err
	}
	s.results.durations(rowScaleRestart, time.Since(started))
	return nil
}

func (s *system) evacuateAtSize(ctx context.Context) error {
	first := s.running[0]
	if _, err := first.incus(ctx, "", "profile", "set", "default", "boot.host_shutdown_timeout=5"); err != nil {
		return err
	}
	var all []api.Instance
	if err := first.api.get(ctx, "/1.0/instances?recursion=1", &all); err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(i api.Instance) bool { return i.Location == first.name })
	if len(all) == 0 {
		s.results.note("The evacuation was not measured, because only %s has containers.", first.name)
		return nil
	}
	evacuated := all[0].Location
	moved := len(slices.DeleteFunc(all, func(i api.Instance) bool { return i.Location != evacuated }))
	started := time.Now()
	if _, err := first.incus(ctx, "", "cluster", "evacuate", "--force", evacuated); err != nil {
		return err
	}
	s.results.durations(rowScaleEvacuation, time.Since(started)/time.Duration(moved))
	s.results.note("The evacuation of %d containers took %s.", moved, short(time.Since(started)))
	return nil
}

func (s *system) joinOneMore(ctx context.Context, l *lan) error {
	m, err := s.addHost(ctx, l, "scale")
	if err != nil {
		return err
	}
	var f formed
	if err := m.host.run(func() error { return f.add(ctx, s.running[0], m) }); err != nil {
		return err
	}
	s.results.durations(rowScaleJoin, f.joins...)
	return nil
}

// killLeaderAtSize starts the killed member again, because it has containers to delete.
func (s *system) killLeaderAtSize(ctx context.Context) error {
	leader, others, err := s.leader(ctx)
	if err != nil {
		return err
	}
	started := time.Now()
	leader.kill()
	if err := others[len(others)-1].nextWrite(ctx); err != nil {
		return err
	}
	s.results.durations(rowScaleLeaderDeath, time.Since(started))
	if err := leader.startOnHost(ctx); err != nil {
		return err
	}
	return others[0].waitStatus(ctx, leader.name, "Online")
}
