package runtime

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"incusd/internal/base/durable"
	"incusd/internal/host/pidfd"

	"golang.org/x/sys/unix"
)

// A process is a handle that is safe against PID reuse.
type process struct {
	*pidfd.Handle
	pid int
}

// openProcess returns nil if there is no such process.
func openProcess(pid int) (*process, error) {
	handle, err := pidfd.Open(pid)
	switch {
	case errors.Is(err, unix.ESRCH), errors.Is(err, unix.EINVAL): // EINVAL: an ID that no process can have
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &process{handle, pid}, nil
}

// readFile reads a file of the process in /proc. It is empty when the process has exited.
func (p *process) readFile(file string) ([]byte, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.pid, file))
	if p.Exited() || errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
		return nil, nil // perhaps it was another process's
	}
	return b, err
}

// read is readFile for a caller to which an unreadable file means the same as an exit.
func (p *process) read(file string) []byte {
	b, _ := p.readFile(file)
	return b
}

// childIDs returns the PIDs of the children of all threads.
func (p *process) childIDs() (pids []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have exited
		for field := range strings.FieldsSeq(string(text)) {
			if pid, err := strconv.Atoi(field); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// openChild returns nil unless pid is a running child of p. The ID may be another process's by now.
func (p *process) openChild(pid int) (*process, error) {
	child, err := openProcess(pid)
	if child == nil {
		return nil, err
	}
	status, err := child.readFile("status")
	if !strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", p.pid)) || p.Exited() {
		child.Close()
		return nil, err
	}
	return child, nil
}

// startedAt is exact to a second, and always the same for a process.
func (p *process) startedAt() (time.Time, error) {
	// A process name may contain spaces and parentheses. The fields after it begin with the third.
	stat := string(p.read("stat"))
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	boot, err := os.ReadFile("/proc/stat")
	if err != nil {
		return time.Time{}, err
	}
	_, rest, _ := strings.Cut(string(boot), "\nbtime ")
	text, _, _ := strings.Cut(rest, "\n")
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil || len(fields) < 20 {
		return time.Time{}, fmt.Errorf("the start time of process %d is unknown", p.pid)
	}
	ticks, err := strconv.ParseInt(fields[19], 10, 64)
	if err != nil {
		return time.Time{}, err
	}
	return time.Unix(seconds+ticks/100, 0).UTC(), nil // a tick has 10 milliseconds wherever Go runs
}

// monitor finds LXC's monitor process of a container; nil if the container is not running.
func (r *Runtime) monitor(name string) (*process, error) {
	b, err := os.ReadFile(r.path(name, "monitor.pid"))
	if err != nil {
		return nil, durable.IgnoreMissing(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return nil, nil // it is being written, or the host crashed before it was
	}
	p, err := openProcess(pid)
	if err != nil || p == nil {
		return nil, err
	}
	cmdline, err := p.readFile("cmdline")
	if err != nil { // a running container must not count as stopped
		p.Close()
		return nil, err
	}
	title, _, _ := bytes.Cut(cmdline, []byte{0})
	if string(title) != "[lxc monitor] "+lxcPath+" "+r.lxcName(name) {
		p.Close()
		return nil, nil // the ID is another process's by now
	}
	return p, nil
}

// init finds the first process of the container whose monitor p is; nil if it has none yet or any more.
func (p *process) init() (*process, error) {
	for _, field := range strings.Fields(string(p.read(fmt.Sprintf("task/%d/children", p.pid)))) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		child, err := openProcess(pid)
		if err != nil {
			return nil, err
		}
		if child == nil {
			continue
		}
		// Inside it is process 1. Helpers of the monitor are not.
		_, rest, _ := strings.Cut(string(child.read("status")), "\nNSpid:")
		line, _, _ := strings.Cut(rest, "\n")
		if ids := strings.Fields(line); len(ids) > 1 && ids[len(ids)-1] == "1" {
			return child, nil
		}
		child.Close()
	}
	return nil, nil
}

// init finds the first process of a container; nil if it does not run.
func (r *Runtime) init(name string) (*process, error) {
	m, err := r.monitor(name)
	if err != nil || m == nil {
		return nil, err
	}
	defer m.Close()
	return m.init()
}
