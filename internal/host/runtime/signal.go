package runtime

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// The range of real-time signals, as the C library numbers them.
const sigRTMin, sigRTMax = 34, 64

// Signal sends a signal to the program of an application container, or to the init of a system container. It fails if the kernel
// would discard the signal.
func (r *Runtime) Signal(name string, signal unix.Signal) error {
	init, err := r.init(name)
	if err != nil {
		return err
	}
	if init == nil {
		return errors.New("the container is not running")
	}
	defer init.Close()
	if app, hasInit := r.application(name, init); app != nil {
		defer app.Close()
		return app.Signal(signal)
	} else if hasInit {
		return errors.New("the container's program has exited")
	}
	needsHandler := signal != unix.SIGKILL && signal != unix.SIGSTOP && signal != unix.SIGCONT
	if needsHandler && init.disposition(signal) != handled {
		return api.Errorf(api.BadRequest, "PID 1 (%q) has no handler for %s, so the signal would have no effect",
			bytes.TrimSpace(init.read("comm")), signalName(signal)).
			WithHint("wait until the program has started; an entry script must start it with exec. To end it, use incus stop")
	}
	return init.Signal(signal)
}

// A disposition says what a process does with a signal.
type disposition int

const (
	// defaultAction usually ends the process. For PID 1, the kernel discards the signal instead.
	defaultAction disposition = iota
	ignored
	// handled means that the process catches the signal, or blocks it to receive it synchronously.
	handled
)

// dispositionSamples is how often the signal mask of a process that does not sleep is read.
const dispositionSamples = 50

// disposition may block for dispositionSamples times pollInterval. The signal mask is reliable only while a process sleeps: a shell
// blocks all signals around a fork, and a process that wakes from sigtimedwait has not blocked its signals again yet.
func (p *process) disposition(signal unix.Signal) disposition {
	for sample := 1; ; sample++ {
		call := p.systemCall()
		status := string(p.read("status"))
		has := func(field string) bool { return maskHas(status, field, signal) }
		sleeps := strings.Contains(status, "\nState:\tS") && call != "running" && call == p.systemCall()
		switch {
		case has("SigCgt"), call == strconv.Itoa(unix.SYS_RT_SIGTIMEDWAIT): // the call unblocks its signals, as those of tini
			return handled
		case !sleeps && !p.Exited() && sample < dispositionSamples:
			time.Sleep(pollInterval)
		case has("SigBlk"):
			return handled
		case has("SigIgn"):
			return ignored
		default:
			return defaultAction
		}
	}
}

// maskHas reports whether a signal mask in the text of /proc/PID/status includes a signal.
func maskHas(status, field string, signal unix.Signal) bool {
	_, rest, _ := strings.Cut(status, "\n"+field+":\t")
	value, _, _ := strings.Cut(rest, "\n")
	mask, _ := strconv.ParseUint(value, 16, 64)
	return mask&(1<<(signal-1)) != 0
}

// systemCall returns the number of the system call in which the process waits, or "running".
func (p *process) systemCall() string {
	number, _, _ := strings.Cut(strings.TrimSpace(string(p.read("syscall"))), " ")
	return number
}

func signalName(signal unix.Signal) string {
	return cmp.Or(unix.SignalName(signal), fmt.Sprint("signal ", int(signal)))
}

// ParseSignal parses a signal such as 1, HUP, SIGHUP or RTMIN+3. It returns 0 for anything else.
func ParseSignal(text string) unix.Signal { return cmp.Or(parseSignal(text), parseSignal("SIG"+text)) }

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
