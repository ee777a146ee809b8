package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/testenv/ownnet"
)

const incusDaemon, incusClient = "/usr/libexec/incus/incusd", "/usr/bin/incus"

// addIncus adds Debian's Incus to the systems, or a note that says why it is missing.
func (b *bench) addIncus() error {
	if b.incusRoot == "" {
		return nil
	}
	results := newColumn("Incus")
	b.peers = append(b.peers, results)
	if _, err := os.Stat(filepath.Join(b.incusRoot, incusDaemon)); err != nil || !ownnet.Inside() {
		results.note("not measured, because that needs root and an installation in %s (make test-tools).", b.incusRoot)
		return nil
	}
	box, err := newSandbox(b.incusRoot, b.dir)
	if err != nil {
		return err
	}
	b.systems = append(b.systems, &system{settings: b.settings, daemon: incusDaemon, client: incusClient, sandbox: box,
		dir: filepath.Join(b.dir, "incus"), results: results})
	return nil
}

// A sandbox starts programs in Incus's root directory, with their own mount and network namespaces. One thread enters
// these once and starts every process, so that no wrapper adds to the measured times.
type sandbox struct {
	commands chan *exec.Cmd
	started  chan error
}

// newSandbox creates a sandbox on a read-only root. The directory shared has the same path inside and outside.
func newSandbox(root, shared string) (*sandbox, error) {
	s := &sandbox{commands: make(chan *exec.Cmd), started: make(chan error)}
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread exits with the goroutine
		err := enter(root, shared)
		if s.started <- err; err != nil {
			return
		}
		for cmd := range s.commands {
			s.started <- cmd.Start()
		}
	}()
	return s, <-s.started
}

// start is cmd.Start inside the sandbox.
func (s *sandbox) start(cmd *exec.Cmd) error {
	cmd.Env = append(cmd.Env, "PATH=/usr/libexec/incus:/usr/sbin:/usr/bin", "HOME=/tmp", "TMPDIR=/tmp", "INCUS_SKIP_INSTANCE_TYPES=true")
	s.commands <- cmd
	return <-s.started
}

func (s *sandbox) close() { close(s.commands) }

// enter moves the calling thread into new namespaces, with root as its root directory. It uses pivot_root, because a
// process in a chroot cannot create user namespaces.
func enter(root, shared string) error {
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("create namespaces: %w", err)
	}
	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(lo)
	}
	if err != nil {
		return fmt.Errorf("enable the loopback interface: %w", err)
	}
	for _, m := range []struct {
		source, target, fstype string
		flags                  uintptr
	}{
		{root, "/", "", unix.MS_BIND},
		{"", "/", "", unix.MS_BIND | unix.MS_REMOUNT | unix.MS_RDONLY},
		{"/dev", "/dev", "", unix.MS_BIND | unix.MS_REC},
		{"proc", "/proc", "proc", 0},
		{"sysfs", "/sys", "sysfs", 0},
		{"cgroup2", "/sys/fs/cgroup", "cgroup2", 0}, // Incus supports no other version
		{"tmpfs", "/run", "tmpfs", 0},
		{"tmpfs", "/tmp", "tmpfs", 0},
		{"tmpfs", "/var", "tmpfs", 0},
		{shared, shared, "", unix.MS_BIND},
	} {
		target := filepath.Join(root, m.target)
		if err := errors.Join(os.MkdirAll(target, 0o755), unix.Mount(m.source, target, m.fstype, m.flags, "")); err != nil {
			return fmt.Errorf("mount %s: %w", target, err)
		}
	}
	if err := unix.Chdir(root); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return fmt.Errorf("pivot_root: %w", err)
	}
	return errors.Join(unix.Unmount(".", unix.MNT_DETACH), unix.Chdir("/"))
}
