package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A floor is the time of the work that a command cannot avoid, measured without the daemon.
const (
	rowClientFloor = "floor of a command: incus --version"
	rowAttachFloor = "floor of exec: lxc-attach true"
	rowCopyFloor   = "floor of a snapshot on dir: cp -a and sync"
)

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
		started := time.Now()
		if err := runTool(ctx, "lxc-attach", "--lxcpath", lxcPath, "--name", name, "--rcfile", config, "--", "/bin/true"); err != nil {
			return err
		}
		s.results.durations(rowAttachFloor, time.Since(started))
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
