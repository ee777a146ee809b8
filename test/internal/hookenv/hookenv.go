// Package hookenv gives a daemon its own hooks, boot ID and kernels, so that a rollout can reboot and upgrade it.
//
// They are mounted in a mount namespace, and the real /etc, /boot and /proc stay as they are. A hook only records a request. The
// caller plays the service manager: it polls Requested, and stops and starts the daemon. The package needs root, and no testing.T.
package hookenv

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/google/uuid"
)

// The requests of the hooks.
const (
	// Reboot asks for a reboot of the host.
	Reboot = "reboot"
	// Restart asks for a restart of the daemon, because the hook upgrade has replaced Program.
	Restart = "restart"
)

// An Env is the environment of the daemon of one state directory.
type Env struct {
	state, dir string
	// namespace keeps the mounts from one daemon to the next. It is nil while the host is off.
	namespace *os.File
}

// New creates the environment beside a state directory, with a copy of a daemon as Program. The caller must call PowerOff.
func New(state, daemon string) (*Env, error) {
	e := &Env{state: state, dir: state + "-host"}
	const script = `umask 022; mkdir -p "$0"; cd "$0"; mkdir -p etc/incusd/hooks hooks boot proc; ln -L "$1" incusd || cp "$1" incusd`
	if output, err := exec.Command("sh", "-ec", script, e.dir, daemon).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("create %s: %w: %s", e.dir, err, output)
	}
	upgrade := fmt.Sprintf(`cd %q
		dpkg-deb --fsys-tarfile "$1" | tar -xO ./usr/bin/incusd >incusd.new
		chmod +x incusd.new; mv incusd.new incusd; touch %s`, e.dir, Restart)
	if err := errors.Join(e.SetHook("upgrade", upgrade), e.SetHook("reboot", fmt.Sprintf("cd %q; touch %s", e.dir, Reboot))); err != nil {
		return nil, err
	}
	return e, e.Boot()
}

// Program returns the path of the daemon's program, which the hook upgrade replaces.
func (e *Env) Program() string { return filepath.Join(e.dir, "incusd") }

// HookDir returns the directory that the daemon sees as /etc/incusd/hooks.
func (e *Env) HookDir() string { return filepath.Join(e.dir, "hooks") }

// SetHook creates or replaces a hook with a shell script.
func (e *Env) SetHook(name, script string) error {
	return os.WriteFile(filepath.Join(e.HookDir(), name), []byte("#!/bin/sh -e\n"+script+"\n"), 0o755)
}

// InstallKernel makes the host report a pending reboot until the next Boot. The release must be newer than the running one.
func (e *Env) InstallKernel(release string) error {
	return os.WriteFile(filepath.Join(e.dir, "boot", "vmlinuz-"+release), nil, 0o644)
}

// Requested reports whether a hook has made a request since the last call.
func (e *Env) Requested(request string) bool { return os.Remove(filepath.Join(e.dir, request)) == nil }

// mounts prepares a new namespace, and holds it until its input ends. $0 is the directory of the Env, and $1 the state directory.
//
// The copies of other hosts' mounts would keep their loop devices in use. An unprivileged container may mount proc only if the
// namespace has an instance in which no file is covered, hence the second one.
const mounts = `awk -v own="$1" '$1 ~ "^/dev/loop" && $2 ~ "^/tmp/" && index($2, own) != 1 { print $2 }' /proc/mounts |
		xargs -r -d '\n' umount --lazy --quiet || true
	cd "$0"; rm -f boot/* reboot restart
	mount -t proc proc proc
	mount --bind boot_id /proc/sys/kernel/random/boot_id
	mount -t overlay -o lowerdir=etc:/etc overlay /etc
	mount --bind hooks /etc/incusd/hooks
	[ ! -d /boot ] || mount --bind boot /boot
	echo mounted; exec cat`

// Boot gives the host a new boot ID and a new mount namespace. Its processes must have exited.
func (e *Env) Boot() error {
	e.PowerOff()
	if err := os.WriteFile(filepath.Join(e.dir, "boot_id"), []byte(uuid.NewString()+"\n"), 0o644); err != nil {
		return err
	}
	var messages bytes.Buffer
	cmd := exec.Command("unshare", "--mount", "--propagation", "private", "sh", "-ec", mounts, e.dir, e.state)
	cmd.Stderr = &messages
	input, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if _, err = bufio.NewReader(output).ReadString('\n'); err == nil {
		e.namespace, err = os.Open(fmt.Sprintf("/proc/%d/ns/mnt", cmd.Process.Pid))
	}
	if err := errors.Join(err, input.Close(), cmd.Wait()); err != nil {
		return fmt.Errorf("mount the hooks of %s: %w: %s", e.state, err, &messages)
	}
	return nil
}

// PowerOff releases the mount namespace. The daemon's mounts disappear with its last process.
func (e *Env) PowerOff() {
	if e.namespace != nil {
		e.namespace.Close()
		e.namespace = nil
	}
}

// Enter returns a command line that executes a program in the namespace, in the same process. The host must not be off.
func (e *Env) Enter(command ...string) []string {
	return slices.Concat([]string{"nsenter", fmt.Sprintf("--mount=/proc/%d/fd/%d", os.Getpid(), e.namespace.Fd())}, command)
}

// Mounts returns the mount table of the namespace, in the format of /proc/self/mountinfo.
func (e *Env) Mounts() (string, error) {
	command := e.Enter("cat", "/proc/self/mountinfo")
	table, err := exec.Command(command[0], command[1:]...).Output()
	return string(table), err
}
