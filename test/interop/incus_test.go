package interop

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/test/internal/servers"
)

// runIncus starts the daemon in the read-only root $1, with the state directory $2. It uses pivot_root because a
// process in a chroot cannot create user namespaces.
const runIncus = `
mount --make-rprivate /
mount --bind "$1" "$1"
cd "$1"
for dir in run tmp var/lib var/log var/cache; do mount -t tmpfs -o mode=755 tmpfs $dir; done
mkdir var/lib/incus
mount --bind "$2" var/lib/incus
mount -t proc proc proc
mount -t sysfs sysfs sys
mount --rbind /sys/fs/cgroup sys/fs/cgroup
mount --rbind /dev dev
mount -o remount,bind,ro .
pivot_root . mnt
umount -l /mnt
ip link set lo up
/usr/libexec/incus/incusd &
wait
`

// startIncus runs Debian's daemon in network, mount and PID namespaces of its own until the test ends. It returns the
// state directory, and a function that connects to an address in the daemon's network namespace.
func startIncus(t *testing.T) (dir string, dial dialFunc) {
	dir, pid := startIncusProcess(t)
	return dir, dialIn(pid)
}

// startIncusProcess is startIncus, but returns a process in the daemon's namespaces.
func startIncusProcess(t *testing.T) (dir string, pid int) {
	root, _ := servers.IncusRoot(t)
	dir, err := os.MkdirTemp("/tmp", "incus-debian") // short, for the path of the unix socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o711); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-ec", runIncus, "sh", root, dir)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "INCUS_SKIP_INSTANCE_TYPES=true"}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID,
		Pdeathsig:  syscall.SIGKILL,
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // the kernel kills the rest of the PID namespace
		_ = cmd.Wait()
	})
	return dir, cmd.Process.Pid
}

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// dialIn returns a dialer for IP addresses in the network namespace of a process.
func dialIn(pid int) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread() // if the thread exited instead, Pdeathsig could kill the daemon
		own, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			return nil, err
		}
		defer own.Close()
		theirs, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
		if err != nil {
			return nil, err
		}
		defer theirs.Close()
		if err := unix.Setns(int(theirs.Fd()), unix.CLONE_NEWNET); err != nil {
			return nil, err
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return conn, errors.Join(err, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
	}
}
