package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"incusd/test/internal/hookenv"
)

const (
	rowUpgradeGap      = "incus cluster upgrade of 5, longest gap in writes"
	rowUpgradeDuration = "incus cluster upgrade of 5, with --settle 1s"
)

// rollingUpgrade upgrades a cluster of five with a real package, while writers continue as in rolling. The hook unpacks only the
// daemon, so the duration omits most of the work of apt-get.
func (s *system) rollingUpgrade(ctx context.Context) error {
	if _, err := exec.LookPath("dpkg-deb"); err != nil || os.Geteuid() != 0 {
		s.results.note("The rolling upgrade needs root and dpkg-deb.")
		return nil
	}
	file, err := hookenv.Package(filepath.Join(s.dir, "package"), filepath.Dir(s.daemon), "99.0.0")
	if err != nil {
		return err
	}
	s.stopAll()
	defer s.stopAll()
	if err := s.formWithHooks(ctx); err != nil {
		return err
	}
	w := &writers{members: s.running, acknowledged: make(map[string]int)}
	w.restartGap()
	stop := w.start(ctx, 4)
	defer stop()
	started := time.Now()
	if err := s.upgrade(ctx, file); err != nil {
		return err
	}
	s.results.durations(rowUpgradeDuration, time.Since(started))
	s.results.durations(rowUpgradeGap, w.longestGap())
	stop()
	return w.check(ctx)
}

// formWithHooks forms a cluster of five, and restarts each daemon with hooks.
func (s *system) formWithHooks(ctx context.Context) (err error) {
	if _, err := s.form(ctx, "upgrade", 5); err != nil {
		return err
	}
	for _, m := range s.running {
		if m.hooks, err = hookenv.New(m.dir, s.daemon); err != nil {
			return err
		}
		if err := m.restart(ctx); err != nil {
			return err
		}
		if err := s.awaitAll(ctx, "members", isOnline); err != nil {
			return err
		}
	}
	return nil
}

// upgrade runs the command, and restarts the daemons as their hooks request.
func (s *system) upgrade(ctx context.Context, file string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := s.running[0].incus(ctx, "", "cluster", "upgrade", file, "--force", "--settle", "1s", "--timeout", "2m")
		ended <- err
	}()
	err := poll(ctx, 10*time.Millisecond, func() (bool, error) {
		for _, m := range s.running {
			if m.hooks.Requested(hookenv.Restart) {
				return false, m.restart(ctx)
			}
		}
		return len(ended) > 0, nil
	})
	cancel()
	return errors.Join(err, <-ended)
}
