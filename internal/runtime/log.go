package runtime

import (
	"errors"
	"io/fs"
	"os"
	"regexp"
	"strings"
)

// End says how a container ended. The zero value is one that halted.
type End struct {
	Reboot bool
	Killed bool
	// Cause is empty if the container halted or rebooted by itself.
	Cause string
}

// Log returns what LXC has noted of the last run of a container; nothing if it never ran.
func (r *Runtime) Log(name string) ([]byte, error) {
	b, err := os.ReadFile(r.path(name, "lxc.log"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}

// ends finds how LXC says that init ended.
var ends = regexp.MustCompile(`Child <\d+> ended on (?:signal ([^\n(]+)\((\d+)\)|error \((\d+)\))`)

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

// lastEnd says how a container that does not run has ended.
func (r *Runtime) lastEnd(name string) End {
	if _, err := os.Stat(r.path(name, "lxc.log")); err != nil {
		return End{} // it never ran
	}
	end, ok := r.loggedEnd(name)
	if !ok {
		end = End{Killed: true, Cause: "its monitor was killed"}
	}
	if _, err := os.Stat(r.path(name, againFile)); err == nil {
		end.Reboot = true
	}
	return end
}

// loggedEnd reads from the log of LXC how a container ended, and whether it did. The kernel makes a reboot an end by
// SIGHUP, and a halt one by SIGINT.
func (r *Runtime) loggedEnd(name string) (end End, ended bool) {
	b, _ := os.ReadFile(r.path(name, "lxc.log"))
	m := ends.FindStringSubmatch(string(b))
	switch {
	case m == nil: // init exits with 0, or did not end
		return End{}, strings.Contains(string(b), "Executing script \""+stopHook)
	case m[2] == "1":
		return End{Reboot: true}, true
	case m[2] == "2":
		return End{}, true
	case m[2] != "":
		return End{Killed: m[2] == "9", Cause: "its init ended on signal " + m[2] + " (" + m[1] + ")"}, true
	}
	return End{Cause: "its init ended with code " + m[3]}, true
}
