// Package ownnet gives a program that tests containers and bridges a network of its own, so that it touches no interface
// of the machine.
package ownnet

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// inside says that this process has a network of its own.
	inside = "INCUS_TEST_NETWORK"
	// settled is its value for child processes, such as fuzzing workers. A second mount of /sys would fail.
	settled = "settled"
)

// Inside reports whether this process has a network of its own.
func Inside() bool { return os.Getenv(inside) != "" }

// Again runs this program again with the same arguments in a network of its own, and returns its exit code. It returns
// false in there, and where no such network can be made, as without root.
func Again() (code int, ran bool) {
	if os.Getenv(inside) == settled {
		return 0, false
	}
	if Inside() {
		if err := settle(); err != nil {
			panic(err)
		}
		os.Setenv(inside, settled)
		return 0, false
	}
	if os.Geteuid() != 0 {
		return 0, false
	}
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	// Whoever ends this process means the other one, which cleans up.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	if err := cmd.Start(); err != nil {
		return 0, false
	}
	go func() {
		for s := range signals {
			cmd.Process.Signal(s)
		}
	}()
	err := cmd.Wait()
	if exit, ended := errors.AsType[*exec.ExitError](err); ended {
		return exit.ExitCode(), true
	}
	return 0, err == nil
}

// settle makes the loopback interface work, and /sys show the interfaces of this network, where LXC looks for bridges.
// The control groups below /sys stay.
func settle() error {
	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(lo)
	}
	if err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	groups, err := unix.OpenTree(unix.AT_FDCWD, "/sys/fs/cgroup", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	defer unix.Close(groups)
	if err := unix.Mount("sysfs", "/sys", "sysfs", 0, ""); err != nil {
		return err
	}
	return unix.MoveMount(groups, "", unix.AT_FDCWD, "/sys/fs/cgroup", unix.MOVE_MOUNT_F_EMPTY_PATH)
}
