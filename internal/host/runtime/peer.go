package runtime

import (
	"errors"
	"net"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/internal/host/pidfd"
)

// Peer identifies the container of a connection's peer process, and whether the process is root in it. The name is
// empty if it is in no container.
func (r *Runtime) Peer(conn *net.UnixConn) (name string, root bool, err error) {
	var who *unix.Ucred
	var p *process
	err = pidfd.WithFD(conn, func(fd int) (err error) {
		if who, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			p, err = peerProcess(fd, int(who.Pid))
		}
		return err
	})
	if err != nil || p == nil {
		return "", false, err
	}
	defer p.Close()
	name = r.containerOf(string(p.read("cgroup")))
	if name == "" {
		return "", false, nil
	}
	init, err := r.init(name)
	if err != nil || init == nil {
		return "", false, err
	}
	defer init.Close()
	uid, known := init.users().outside(0)
	return name, known && who.Uid == uid, nil
}

// peerProcess returns the peer process; nil if it has exited. Kernels before 6.5 provide only its PID, which may have
// been reused.
func peerProcess(socket, pid int) (*process, error) {
	switch fd, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PEERPIDFD); {
	case err == nil:
		return &process{pidfd.Adopt(fd), pid}, nil
	case errors.Is(err, unix.ENOPROTOOPT):
		return openProcess(pid)
	}
	return nil, nil
}

// containerOf reads the container's name out of /proc/PID/cgroup. A container inside of it, and others that run in the same
// way for another daemon, have other names.
func (r *Runtime) containerOf(text string) string {
	_, path, _ := strings.Cut(text, "/lxc.payload.")
	group, _, _ := strings.Cut(path, "\n")
	group, _, _ = strings.Cut(group, "/")
	name, _, _ := strings.Cut(group, ".")
	if name == "" || !strings.HasPrefix(group, r.lxcName(name)) { // after a crash, LXC adds a number
		return ""
	}
	return name
}
