package network

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// pidFileTime is how long only the PID file counts as a sign of readiness.
const pidFileTime = 5 * time.Second

// readyProcess returns the dnsmasq process once it is ready, and nil before: SIGHUP would kill it then. child is the
// process that was started, which may be a wrapper script.
//
// dnsmasq writes its PID file after it has installed its signal handlers and bound its sockets. Since raw.dnsmasq can
// move or disable that file, the handler alone is enough after pidFileTime.
func (s *server) readyProcess(child *os.Process, age time.Duration) *os.Process {
	text, _ := os.ReadFile(s.pidFile)
	line, complete := strings.CutSuffix(string(text), "\n")
	if pid, err := strconv.Atoi(line); err == nil && complete && pid > 1 {
		_ = os.Remove(s.pidFile)          // it would be stale when the process exits
		process, _ := os.FindProcess(pid) // never fails on Unix
		return process
	}
	if age > pidFileTime && handlesHangup(child.Pid) {
		return child
	}
	return nil
}

// handlesHangup reports whether a process is dnsmasq itself and has a handler for SIGHUP.
func handlesHangup(pid int) bool {
	program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, mask, _ := strings.Cut(string(status), "\nSigCgt:")
	var caught uint64
	_, err := fmt.Sscanf(mask, "%x", &caught)
	return err == nil && filepath.Base(program) == "dnsmasq" && caught&(1<<(syscall.SIGHUP-1)) != 0
}
