package client

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// DefaultPort is the port of an address without a port.
const DefaultPort = api.DefaultPort

// CanonicalAddress returns address as host:port, with port 8443 if it has none. An IPv6 address may have brackets or
// not.
func CanonicalAddress(address string) string {
	if host, port, err := net.SplitHostPort(address); err == nil {
		return net.JoinHostPort(host, cmp.Or(port, strconv.Itoa(DefaultPort)))
	}
	host := strings.TrimSuffix(strings.TrimPrefix(address, "["), "]")
	return net.JoinHostPort(host, strconv.Itoa(DefaultPort))
}

// Directories in which a daemon's socket is searched if the environment names none, in this order.
const (
	runDir   = "/run/incus"
	stateDir = "/var/lib/incus"
)

// SocketPath returns the path of the daemon's unix socket. It uses the first of these: explicit, INCUS_SOCKET,
// INCUS_DIR, /run/incus if there is a socket, /var/lib/incus. If the caller may not write to that socket, but to a
// restricted one beside it, SocketPath returns the restricted one and the caller's own project.
func SocketPath(explicit string, getenv func(string) string) (path, project string) {
	path = socketPath(explicit, getenv)
	if user := path + ".user"; !writable(path) && writable(user) {
		return user, fmt.Sprintf("user-%d", os.Geteuid())
	}
	return path, ""
}

func socketPath(explicit string, getenv func(string) string) string {
	if path := cmp.Or(explicit, getenv("INCUS_SOCKET")); path != "" {
		return path
	}
	if dir := getenv("INCUS_DIR"); dir != "" {
		return filepath.Join(dir, "unix.socket")
	}
	if path := filepath.Join(runDir, "unix.socket"); exists(path) {
		return path
	}
	return filepath.Join(stateDir, "unix.socket")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func writable(path string) bool { return unix.Access(path, unix.W_OK) == nil }

// StateDir returns the state directory of the daemon on this machine.
func StateDir(getenv func(string) string) string {
	return cmp.Or(getenv("INCUS_DIR"), stateDir)
}
