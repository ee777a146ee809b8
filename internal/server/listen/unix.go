package listen

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"strconv"
	"time"
)

// Unix opens the unix socket. If the socket file exists but nobody answers on it, it belongs to a dead daemon, and
// Unix replaces it.
func Unix(path, group string) (net.Listener, error) {
	const maxPath = 107 // sockaddr_un on Linux
	if len(path) > maxPath {
		return nil, fmt.Errorf("the socket path %s is %d bytes long, the limit is %d: choose a shorter INCUS_DIR, or set INCUS_SOCKET", path, len(path), maxPath)
	}
	if conn, err := net.DialTimeout("unix", path, time.Second); err == nil {
		conn.Close()
		return nil, fmt.Errorf("Incus is already running: %s accepts connections", path) //nolint // text of the protocol
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := setOwner(path, group); err != nil {
		ln.Close()
		return nil, err
	}
	return ln, nil
}

func setOwner(path, group string) error {
	if err := os.Chmod(path, 0o660); err != nil {
		return err
	}
	if group == "" {
		return nil
	}
	g, err := user.LookupGroup(group)
	if err != nil {
		return fmt.Errorf("set the socket's group: %w", err)
	}
	gid, err := strconv.Atoi(g.Gid)
	if err != nil {
		return fmt.Errorf("set the socket's group: %w", err)
	}
	return os.Chown(path, -1, gid)
}

// Linger returns a listener whose Close only ends Accept. Clients that connect afterwards wait until the caller closes ln, so
// they can tell when the daemon has released its files.
func Linger(ln net.Listener) net.Listener {
	if socket, ok := ln.(*net.UnixListener); ok {
		return lingering{socket}
	}
	return ln
}

type lingering struct{ *net.UnixListener }

func (l lingering) Close() error { return l.SetDeadline(time.Now()) }
