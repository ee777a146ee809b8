package relay

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"incusd/internal/config/proxyaddr"

	"golang.org/x/sys/unix"
)

// Command is the first argument with which the daemon's executable runs Main.
const Command = "proxy-relay"

// The file descriptors that a relay inherits. Its standard error is the log.
const (
	// controlFD is a socket. The relay reads its Config from it, and answers with Ready or an error message.
	controlFD = 3 + iota
	// initFD is a pidfd of the container's init.
	initFD
	// rootFD is the directory that becomes the relay's root.
	rootFD
	// firstListenerFD is followed by the sockets of the other ports, in order.
	firstListenerFD
)

// Ready is the answer of a relay that serves its ports.
const Ready = "ready"

// maxLog is the size in bytes at which the log is truncated.
const maxLog = 1 << 20

// Config configures a relay.
type Config struct {
	Listen, Connect proxyaddr.Address
	ProxyProtocol   bool
	// UID and GID are the relay's credentials in its user namespace.
	UID, GID uint32
}

// Files returns the inherited files in the order of exec.Cmd.ExtraFiles.
func Files(control, init, root *os.File, listeners []*os.File) []*os.File {
	return append([]*os.File{control, init, root}, listeners...)
}

// Main runs a relay until its container exits, and returns the exit code.
func Main() int {
	if _, err := unix.GetsockoptInt(controlFD, unix.SOL_SOCKET, unix.SO_TYPE); err != nil {
		fmt.Fprintln(os.Stderr, "Error: this command is internal to incusd, which runs it for proxy devices")
		return 1
	}
	log := slog.New(slog.NewTextHandler(boundedLog{os.Stderr}, nil))
	control := os.NewFile(controlFD, "control")
	if err := start(control, log); err != nil {
		log.Error("cannot start the relay", "err", err)
		fmt.Fprint(control, err)
		return 1
	}
	fmt.Fprint(control, Ready)
	control.Close()
	for {
		if _, err := unix.Poll([]unix.PollFd{{Fd: initFD, Events: unix.POLLIN}}, -1); !errors.Is(err, unix.EINTR) {
			log.Info("container exited; stopping")
			return 0
		}
	}
}

func start(control *os.File, log *slog.Logger) error {
	runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), 4))
	_ = os.WriteFile("/proc/self/comm", []byte("incusd-relay"), 0) // for ps
	var c Config
	if err := json.NewDecoder(control).Decode(&c); err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}
	if err := confine(c); err != nil {
		return err
	}
	r, targets := newRelay(c, defaultLimits(), log), c.Connect.Endpoints()
	ports := len(c.Listen.Endpoints())
	for i := range ports {
		serve, err := r.adopt(os.NewFile(uintptr(firstListenerFD+i), "listener"), c.Listen.Network, targets[min(i, len(targets)-1)])
		if err != nil {
			return err
		}
		go serve()
	}
	log.Info("relay started", "ports", ports)
	return nil
}

// confine changes the root directory and the credentials of all threads, and drops their capabilities. Root keeps
// CAP_DAC_OVERRIDE if it connects to a socket file, which may belong to any user.
func confine(c Config) error {
	if err := errors.Join(unix.Fchdir(rootFD), unix.Chroot("."), unix.Close(rootFD)); err != nil {
		return fmt.Errorf("change the root directory: %w", err)
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(int(c.GID))); err != nil {
		return fmt.Errorf("set security.gid %d: %w", c.GID, err)
	}
	if err := syscall.Setuid(int(c.UID)); err != nil {
		return fmt.Errorf("set security.uid %d: %w", c.UID, err)
	}
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if c.UID == 0 && c.Connect.IsFile() {
		sets[0] = unix.CapUserData{Effective: 1 << unix.CAP_DAC_OVERRIDE, Permitted: 1 << unix.CAP_DAC_OVERRIDE}
	}
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_CAPSET, uintptr(unsafe.Pointer(&header)), uintptr(unsafe.Pointer(&sets)), 0)
	if errno == 0 {
		_, _, errno = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0)
	}
	if errno != 0 {
		return fmt.Errorf("drop capabilities (incusd must be built with CGO_ENABLED=0): %w", errno)
	}
	return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // against other processes of the same user
}

// boundedLog writes to a file in append mode, and truncates it when it is full.
type boundedLog struct{ file *os.File }

func (l boundedLog) Write(p []byte) (int, error) {
	if info, err := l.file.Stat(); err == nil && info.Size() > maxLog {
		_ = l.file.Truncate(0)
	}
	return l.file.Write(p)
}
