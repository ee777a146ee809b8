package hooks

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/shared/bounded"
)

// logindTimeout limits the wait for the list of inhibitors.
const logindTimeout = 10 * time.Second

// RebootObstacle returns the work on this host that a reboot would interrupt; "" if there is none. Only the default reboot
// honors inhibitors, so that a hook can override them.
//
// systemctl cannot do this check. Before systemd 257 it ignores inhibitors for root, and with --check-inhibitors=yes it also
// refuses while another user is logged in, and on a host without D-Bus.
func (h *Host) RebootObstacle(ctx context.Context) string {
	if !h.isUnit {
		return "" // the hook of a demo or a test does not reboot this host
	}
	if holder := h.packageManager(); holder != "" {
		return holder + " holds the lock of dpkg"
	}
	if _, err := os.Lstat(filepath.Join(h.root, Dir, Reboot)); err == nil {
		return ""
	}
	return shutdownInhibitor(ctx)
}

// packageManager describes the process that has locked the package database. Neither dpkg nor a download takes an inhibitor.
func (h *Host) packageManager() string {
	for _, name := range []string{"lock-frontend", "lock"} {
		file, err := os.Open(filepath.Join(h.root, "var/lib/dpkg", name))
		if err != nil {
			continue // the host has no dpkg
		}
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		err = unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock)
		file.Close()
		if err == nil && lock.Type != unix.F_UNLCK {
			program, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", lock.Pid))
			return fmt.Sprintf("%q (PID %d)", strings.TrimSpace(string(program)), lock.Pid)
		}
	}
	return ""
}

// shutdownInhibitor describes an inhibitor that blocks a shutdown. A host on which logind does not answer has none.
func shutdownInhibitor(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, logindTimeout)
	defer cancel()
	output, _, err := bounded.Run(exec.CommandContext(ctx, "busctl", "--json=short", "call",
		"org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager", "ListInhibitors"))
	var reply struct {
		Data [1][][6]any `json:"data"`
	}
	if err != nil || bounded.Unmarshal(output, &reply, bounded.Small) != nil {
		return ""
	}
	for _, fields := range reply.Data[0] {
		what, who, why, mode := fmt.Sprint(fields[0]), fields[1], fields[2], fields[3]
		if mode == "block" && slices.Contains(strings.Split(what, ":"), "shutdown") {
			return fmt.Sprintf("%.100q (PID %.0f) inhibits the shutdown: %.200q", who, fields[5], why)
		}
	}
	return ""
}
