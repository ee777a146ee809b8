package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
	"incusd/internal/host/runtime/inside"
)

// onOwnThread runs do on a dedicated thread that is discarded afterwards, so do may change its namespaces and
// credentials. ctx bounds only the wait, since a file system inside a container may hang. So do must open and close its
// own resources.
func onOwnThread(ctx context.Context, do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// /proc/self reflects the main thread. While that is held here, another thread does the work.
			defer runtime.UnlockOSThread()
			done <- onOwnThread(ctx, do)
			return
		}
		done <- do()
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// enterFiles moves the calling thread, which must be dedicated, into the file system of the container whose init is p.
// No path or link can escape it afterwards.
func (p *process) enterFiles() error {
	root, err := unix.Open(fmt.Sprintf("/proc/%d/root", p.pid), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	if err := enterMounts(p.pid); err != nil {
		return err
	}
	if p.Exited() { // perhaps it was another process's
		return errors.New("the container has exited")
	}
	if err := unix.Fchdir(root); err != nil {
		return err
	}
	return unix.Chroot(".")
}

// enterMounts moves the calling thread into the mount namespace of a process.
func enterMounts(pid int) error {
	mounts, err := unix.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(mounts)
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return err
	}
	if err := unix.Setns(mounts, unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("enter the mount namespace of process %d: %w", pid, err)
	}
	return nil
}

// holdNamespaces starts an idle process in new namespaces, with an ID map. It runs until release is called or the daemon exits.
func (r *Runtime) holdNamespaces(ids IDs, cloneFlags uintptr) (pid int, release func(), err error) {
	self, err := r.self.open(false)
	if err != nil {
		return 0, nil, err
	}
	defer self.Close()
	ours, theirs, err := socketPair()
	if err != nil {
		return 0, nil, err
	}
	defer theirs.Close()
	cmd := exec.Command(selfPath, inside.ExecCommand) // it waits for a command on its socket
	cmd.Env, cmd.Dir = []string{}, "/"
	cmd.ExtraFiles = []*os.File{self, theirs}
	users, groups := ids.maps()
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid: true, Cloneflags: cloneFlags, UidMappings: users, GidMappings: groups, Credential: &syscall.Credential{NoSetGroups: true},
	}
	if err := cmd.Start(); err != nil {
		ours.Close()
		return 0, nil, err
	}
	return cmd.Process.Pid, func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		ours.Close()
	}, nil
}
