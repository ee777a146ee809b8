package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

const (
	// probesPerSecond is the rate of 500 containers that are checked every 10 s.
	probesPerSecond = 50
	// healthPeriod is the length of each of healthPeriods measurements.
	healthPeriod, healthPeriods = 10 * time.Second, 3

	rowChecked   = "50 TCP health checks per second: CPU of the daemon per second"
	rowUnchecked = "the same containers without checks: CPU of the daemon per second"
)

// healthChecks measures the daemon beside containers that have a TCP check. Fewer containers are probed more often.
func (b *bench) healthChecks(ctx context.Context) error {
	s := b.ours
	if err := containerSupport(); err != nil {
		s.results.note("Health checks were not measured: %s.", err)
		return nil
	}
	b.stopAll()
	defer s.shutDown()
	image := filepath.Join(b.dir, "listener.tar")
	if err := writeImageWith(image, 0, map[string]string{"etc/inittab": "::respawn:/bin/busybox httpd -f -p 8080 -h /srv\n"}); err != nil {
		return err
	}
	m, err := s.newMember("health", "alone")
	if err != nil {
		return err
	}
	if _, err := m.start(ctx); err != nil {
		return err
	}
	interval := max(time.Second, time.Duration(b.checked)*time.Second/probesPerSecond)
	commands := [][]string{{"storage", "create", "dir", "dir"}, {"image", "import", image, "--alias", "listener"}}
	for n := range b.checked {
		commands = append(commands, []string{"launch", "-q", "listener", fmt.Sprint("c", n), "--storage", "dir"})
	}
	if err := m.runAll(ctx, commands); err != nil {
		return err
	}
	if err := s.daemonLoad(ctx, m, rowUnchecked); err != nil {
		return err
	}
	if _, err := m.incus(ctx, "", "profile", "set", "default", "healthcheck.tcp=8080", "healthcheck.interval="+interval.String()); err != nil {
		return err
	}
	allHealthy := func() (bool, error) {
		statuses, err := m.incus(ctx, "", "list", "-c", "H", "-f", "csv")
		return strings.Count("\n"+statuses, "\nHEALTHY") == b.checked, err
	}
	waiting, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := poll(waiting, time.Second, allHealthy); err != nil {
		return fmt.Errorf("wait until all containers are healthy: %w", err)
	}
	s.results.note("Health checks: %d containers, each probed every %s.", b.checked, interval)
	return s.daemonLoad(ctx, m, rowChecked)
}

// daemonLoad records the CPU time that a member's daemon uses per second.
func (s *system) daemonLoad(ctx context.Context, m *member, row string) error {
	for range healthPeriods {
		if err := s.loadDuring(ctx, m, row, healthPeriod); err != nil {
			return err
		}
	}
	return nil
}

// loadDuring records one sample of daemonLoad.
func (s *system) loadDuring(ctx context.Context, m *member, row string, period time.Duration) error {
	before, err := cpuTimes(m.daemon.PID())
	if err != nil {
		return err
	}
	if err := sleep(ctx, period); err != nil {
		return err
	}
	after, err := cpuTimes(m.daemon.PID())
	if err != nil {
		return err
	}
	s.results.durations(row, (after[0]-before[0])/(period/time.Second))
	return nil
}
