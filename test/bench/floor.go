package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A floor is the time of the work that a command cannot avoid, measured without the daemon.
const (
	rowClientFloor = "floor of a command: incus --version"
	rowAttachFloor = "floor of exec: lxc-attach true"
	rowStartFloor  = "floor of start: lxc-start with a veth"
	rowCopyFloor   = "floor of a snapshot on dir: cp -a and sync"
)

// lxcPause separates two calls of LXC. The kernel waits for a grace period of RCU before it moves a process to another cgroup, except
// just after another such move.
const lxcPause = 100 * time.Millisecond

// attachFloor measures LXC's own way into each running container of the system's first member.
func (s *system) attachFloor(ctx context.Context) error {
	dir := s.running[0].dir
	pidFiles, _ := filepath.Glob(filepath.Join(dir, "containers", "*", "monitor.pid")) // the pattern is valid
	for _, file := range pidFiles {
		pid, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		title, err := os.ReadFile(filepath.Join("/proc", strings.TrimSpace(string(pid)), "cmdline"))
		if err != nil {
			return err
		}
		var lxcPath, name string
		if _, err := fmt.Sscanf(strings.TrimRight(string(title), "\x00"), "[lxc monitor] %s %s", &lxcPath, &name); err != nil {
			return fmt.Errorf("read the title %q of an LXC monitor: %w", title, err)
		}
		config := filepath.Join(filepath.Dir(file), "config")
		time.Sleep(lxcPause)
		started := time.Now()
		if err := runTool(ctx, "lxc-attach", "--lxcpath", lxcPath, "--name", name, "--rcfile", config, "--", "/bin/true"); err != nil {
			return err
		}
		s.results.durations(rowAttachFloor, time.Since(started))
	}
	return nil
}

// startFloor measures LXC's own start of each stopped container of the system's first member, without the mounts that the daemon
// prepares, and with a veth pair that LXC creates.
func (s *system) startFloor(ctx context.Context) error {
	configs, _ := filepath.Glob(filepath.Join(s.running[0].dir, "containers", "*", "config")) // the pattern is valid
	for _, config := range configs {
		text, err := os.ReadFile(config)
		if err != nil {
			return err
		}
		lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool {
			return strings.HasPrefix(line, "lxc.mount.entry") || strings.HasPrefix(line, "lxc.net.")
		})
		plain := filepath.Join(s.dir, "floor.conf")
		if err := os.WriteFile(plain, []byte(strings.Join(append(lines, "lxc.net.0.type = veth\n"), "\n")), 0o600); err != nil {
			return err
		}
		container := []string{"--lxcpath", "/run", "--name", fmt.Sprint("bench", os.Getpid()), "--rcfile", plain}
		start := exec.CommandContext(ctx, "lxc-start", container...)
		start.Env = []string{"PATH=/usr/sbin:/sbin"} // without newuidmap, as the daemon runs it
		time.Sleep(lxcPause)
		started := time.Now()
		if err := start.Run(); err != nil {
			return fmt.Errorf("lxc-start: %w", err)
		}
		s.results.durations(rowStartFloor, time.Since(started))
		if err := runTool(ctx, "lxc-stop", append(container, "--kill")...); err != nil {
			return err
		}
	}
	return nil
}

// copyFloor measures n durable copies of the root volumes in the dir pool of the system's first member.
func (s *system) copyFloor(ctx context.Context, n int) (err error) {
	volumes := filepath.Join(s.running[0].dir, "storage-pools", "dir", "containers")
	copies, err := os.MkdirTemp(s.dir, "copies")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(copies)) }()
	disk, err := os.Open(copies)
	if err != nil {
		return err
	}
	defer disk.Close()
	for i := range n {
		started := time.Now()
		if err := runTool(ctx, "cp", "--archive", "--reflink=auto", volumes, filepath.Join(copies, fmt.Sprint(i))); err != nil {
			return err
		}
		if err := unix.Syncfs(int(disk.Fd())); err != nil {
			return err
		}
		s.results.durations(rowCopyFloor, time.Since(started))
	}
	return nil
}

func runTool(ctx context.Context, name string, args ...string) error {
	if output, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, output)
	}
	return nil
}
