package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/testenv/loopback"
)

// A system is one implementation under test, with its running members and its results.
type system struct {
	settings
	// daemon and client are the paths of its programs, as they are in sandbox if it has one.
	daemon, client string
	// sandbox is set for Incus, and nil for builds of this project.
	sandbox *sandbox
	dir     string
	results *column
	running []*member
	// standalones counts the standalone servers, each of which needs a new directory.
	standalones int
}

func (s *system) String() string { return s.results.name }

func (s *system) isIncus() bool { return s.sandbox != nil }

// start starts one of the system's programs.
func (s *system) start(cmd *exec.Cmd) error {
	if s.isIncus() {
		return s.sandbox.start(cmd)
	}
	return cmd.Start()
}

// waitStatus waits until m's member list shows that status for the named member.
func (m *member) waitStatus(ctx context.Context, name, status string) error {
	err := poll(ctx, 2*time.Millisecond, func() (bool, error) {
		list, err := m.api.members(ctx)
		return err == nil && slices.ContainsFunc(list, func(c api.ClusterMember) bool {
			return c.ServerName == name && c.Status == status
		}), nil
	})
	if err != nil {
		return fmt.Errorf("wait until %s is %s: %w", name, status, err)
	}
	return nil
}

// leader returns the leader and the followers.
func (s *system) leader(ctx context.Context) (*member, []*member, error) {
	list, err := s.running[0].api.members(ctx)
	if err != nil {
		return nil, nil, err
	}
	var leader *member
	var others []*member
	for _, m := range s.running {
		leads := slices.ContainsFunc(list, func(c api.ClusterMember) bool {
			return c.ServerName == m.name && slices.Contains(c.Roles, api.RoleDatabaseLeader)
		})
		if leads {
			leader = m
		} else {
			others = append(others, m)
		}
	}
	if leader == nil {
		return nil, nil, errors.New("the cluster has no leader")
	}
	return leader, others, nil
}

// settle waits until every member accepts a write and sees all members online and voting.
func (s *system) settle(ctx context.Context) error {
	return s.awaitAll(ctx, "voters", func(c api.ClusterMember) bool { return isOnline(c) && slices.Contains(c.Roles, api.RoleDatabase) })
}

func isOnline(c api.ClusterMember) bool { return c.Status == "Online" }

// awaitAll waits until every running member accepts a write, and lists as many members that fit as there are running ones.
func (s *system) awaitAll(ctx context.Context, what string, fits func(api.ClusterMember) bool) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, m := range s.running {
		err := poll(ctx, 20*time.Millisecond, func() (bool, error) {
			if m.api.trySetConfig(ctx, 5*time.Second, "user.settled", m.name) != nil {
				return false, nil
			}
			list, err := m.api.members(ctx)
			list = slices.DeleteFunc(list, func(c api.ClusterMember) bool { return !fits(c) })
			return err == nil && len(list) == len(s.running), nil
		})
		if err != nil {
			return fmt.Errorf("wait until %s sees %d %s online: %w", m.name, len(s.running), what, err)
		}
	}
	return nil
}

// newMember creates the state directory of a member below dir. It does not start the member.
func (s *system) newMember(dir, name string) (*member, error) {
	address, err := loopback.Take()
	if err != nil {
		return nil, err
	}
	m := &member{system: s, name: name, dir: filepath.Join(s.dir, dir, name), address: address}
	m.api = newRESTClient(filepath.Join(m.dir, "unix.socket"))
	if err := os.MkdirAll(m.dir, 0o711); err != nil {
		return nil, err
	}
	s.running = append(s.running, m)
	return m, nil
}

// stopAll kills every member. Their logs stay until the bench ends.
func (s *system) stopAll() {
	for _, m := range s.running {
		m.kill()
		if m.hooks != nil {
			m.hooks.PowerOff()
		}
	}
	s.running = nil
}

// pids returns the process IDs of the running members.
func (s *system) pids() (pids []int) {
	for _, m := range s.running {
		pids = append(pids, m.daemon.PID())
	}
	return pids
}
