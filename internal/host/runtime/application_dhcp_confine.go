package runtime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A DHCP client parses packets from a foreign network, so it gives up root before it opens a socket. It owns the files that it
// writes, but not their directory, in which it could otherwise plant a link for the daemon to follow.

const (
	// nobody is the user and the group of a DHCP client.
	nobody = 65534
	// maxDHCPFile limits each file that a DHCP client writes, in bytes.
	maxDHCPFile = 1 << 20
)

// grantFiles lets the client read its directory, and write its lease and the name files. Only root can reach the directory's parent.
func (c dhcpClient) grantFiles() error {
	lease, err := os.OpenFile(c.file("lease"), os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	err = errors.Join(lease.Chmod(0o644), lease.Chown(nobody, nobody), lease.Close(), os.Chmod(c.dir, 0o755))
	for _, name := range nameFiles {
		err = errors.Join(err, os.Chown(filepath.Join(c.dir, name), nobody, nobody))
	}
	return err
}

// confineDHCPClient makes dir the root of this process, and nobody its user. It keeps the capabilities to open a packet socket and
// to configure an interface.
func confineDHCPClient(dir string) error {
	limit := unix.Rlimit{Cur: maxDHCPFile, Max: maxDHCPFile}
	if err := errors.Join(unix.Chroot(dir), unix.Chdir("/"), unix.Setrlimit(unix.RLIMIT_FSIZE, &limit)); err != nil {
		return err
	}
	for _, option := range []uintptr{unix.PR_SET_KEEPCAPS, unix.PR_SET_NO_NEW_PRIVS} {
		if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, option, 1, 0); errno != 0 {
			return fmt.Errorf("prctl (incusd must be built with CGO_ENABLED=0): %w", errno)
		}
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody)); err != nil {
		return err
	}
	const kept = 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_NET_RAW
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	sets := [2]unix.CapUserData{{Effective: kept, Permitted: kept}}
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_CAPSET, uintptr(unsafe.Pointer(&header)), uintptr(unsafe.Pointer(&sets)), 0)
	if errno != 0 {
		return os.NewSyscallError("capset", errno)
	}
	return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // against other processes of the same user
}
