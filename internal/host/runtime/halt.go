package runtime

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// The range of real-time signals, as the C library numbers them.
const sigRTMin, sigRTMax = 34, 64

// halt sends the halt signal to a container's init, or to the application below a minimal init. final says that the signal must
// not be repeated.
func (r *Runtime) halt(name string, init *process) (final bool, err error) {
	app, hasInit := r.application(name, init)
	if !hasInit {
		now, _ := r.readRunning(name) // without it the signal is repeated
		signal := r.haltSignal(name, init)
		final = now.Spec.Application != nil && init.handles(signal)
		return final, init.Signal(signal)
	}
	if app == nil {
		return true, nil
	}
	defer app.Close()
	return true, app.Signal(r.haltSignal(name, app))
}

// handles reports whether the process catches or blocks a signal. The kernel may discard any other signal to PID 1.
func (p *process) handles(signal unix.Signal) bool {
	for line := range strings.Lines(string(p.read("status"))) {
		field, value, _ := strings.Cut(line, ":")
		mask, err := strconv.ParseUint(strings.TrimSpace(value), 16, 64)
		if err == nil && (field == "SigCgt" || field == "SigBlk") && mask&(1<<(signal-1)) != 0 {
			return true
		}
	}
	return false
}

// haltSignal returns the signal that asks a container's init to halt: that of lxc.signal.halt, if the user has set it.
func (r *Runtime) haltSignal(name string, init *process) unix.Signal {
	now, _ := r.readRunning(name) // without it the default still applies
	if signal := parseSignal(rawValue(now.Spec.Raw, "signal.halt")); signal != 0 {
		return signal
	}
	app := now.Spec.Application
	if app != nil && app.stopSignal() != 0 {
		return app.stopSignal()
	}
	program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", init.pid))
	if strings.HasPrefix(filepath.Base(program), "systemd") { // "systemd (deleted)" after an upgrade
		return sigRTMin + 3
	}
	if app != nil {
		return unix.SIGTERM
	}
	return unix.SIGPWR
}

// parseSignal parses a signal as LXC writes it, such as 9, SIGKILL or SIGRTMIN+3. It returns 0 for anything else.
func parseSignal(text string) unix.Signal {
	text = strings.ToUpper(text)
	base := 0
	if offset, ok := strings.CutPrefix(text, "SIGRTMIN"); ok {
		base, text = sigRTMin, offset
	} else if offset, ok := strings.CutPrefix(text, "SIGRTMAX"); ok {
		base, text = sigRTMax, offset
	} else if signal := unix.SignalNum(text); signal != 0 {
		return signal
	}
	if n, err := strconv.ParseInt(text, 10, 8); err == nil && base+int(n) > 0 && base+int(n) <= sigRTMax {
		return unix.Signal(base + int(n))
	}
	return 0
}
