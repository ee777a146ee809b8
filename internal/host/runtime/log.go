package runtime

import (
	"cmp"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"incusd/internal/base/durable"
)

// End describes how a container exited. The zero value means a normal halt.
type End struct {
	Reboot bool
	Killed bool
	// Cause is empty if the container halted or rebooted by itself.
	Cause string
}

// An Exit is the status with which a container's init has exited.
type Exit struct {
	// Code is 128 plus the signal's number if the process was killed.
	Code int
	At   time.Time
}

// LastExit returns how a stopped container has exited; ok is false if that is not known, as after a crash of the host.
func (r *Runtime) LastExit(name string) (exit Exit, ok bool) {
	info, err := os.Stat(r.path(name, "lxc.log"))
	if _, ended := r.loggedEnd(name); err != nil || !ended {
		return exit, false
	}
	log, _ := r.Log(name)
	m := exitPattern.FindSubmatch(log)
	if m != nil && len(m[3]) > 0 {
		exit.Code, _ = strconv.Atoi(string(m[3]))
	} else if m != nil && string(m[2]) != "1" && string(m[2]) != "2" { // see loggedEnd
		signal, _ := strconv.Atoi(string(m[2]))
		exit.Code = 128 + cmp.Or(int(r.terminatedBy(name)), signal)
	}
	exit.At = info.ModTime().UTC()
	return exit, true
}

// Log returns LXC's log of the last run of a container; nothing if it never ran.
func (r *Runtime) Log(name string) ([]byte, error) {
	b, err := os.ReadFile(r.path(name, "lxc.log"))
	return b, durable.IgnoreMissing(err)
}

// exitPattern matches LXC's log line for the exit of init.
var exitPattern = regexp.MustCompile(`Child <\d+> ended on (?:signal ([^\n(]+)\((\d+)\)|error \((\d+)\))`)

// harmlessError is what LXC logs at every start inside a container, where it cannot filter devices and goes on without.
const harmlessError = "Operation not permitted - Failed to load bpf program"

// firstError finds the first error in a log of LXC: later ones follow from it.
func firstError(path string) string {
	b, _ := os.ReadFile(path)
	for line := range strings.Lines(string(b)) {
		if _, text, ok := strings.Cut(line, " ERROR "); ok && !strings.Contains(text, harmlessError) {
			// conf - ../src/lxc/conf.c:run_buffer:322 - Script exited with status 1
			if parts := strings.SplitN(text, " - ", 3); len(parts) == 3 {
				text = parts[2]
			}
			return strings.TrimSpace(text)
		}
	}
	return ""
}

// lastEnd returns how a stopped container exited.
func (r *Runtime) lastEnd(name string) End {
	log, err := os.Stat(r.path(name, "lxc.log"))
	if err != nil {
		return End{} // it never ran
	}
	end, ok := r.loggedEnd(name)
	if !ok {
		end = End{Killed: true, Cause: "its monitor was killed"}
	}
	if mark, err := os.Stat(r.path(name, restartFile)); err == nil && log.ModTime().Sub(mark.ModTime()) < restartLimit {
		end.Reboot = true
	}
	return end
}

// loggedEnd reads from LXC's log whether and how a container exited. The kernel reports a reboot as SIGHUP, and a halt
// as SIGINT.
func (r *Runtime) loggedEnd(name string) (end End, ended bool) {
	b, _ := os.ReadFile(r.path(name, "lxc.log"))
	m := exitPattern.FindStringSubmatch(string(b))
	switch {
	case m == nil: // init exits with 0, or did not end
		return End{}, strings.Contains(string(b), "Executing script \""+stopHook)
	case m[2] == "1":
		return End{Reboot: true}, true
	case m[2] == "2":
		return End{}, true
	case m[2] != "":
		return End{Killed: m[2] == "9", Cause: "its init was killed by signal " + m[2] + " (" + m[1] + ")"}, true
	}
	return End{Cause: "its init exited with code " + m[3]}, true
}
