package network

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// processesWith finds the processes that were started with that argument.
func processesWith(arg string) ([]int, error) { return processesWithText("\x00" + arg + "\x00") }

// processesWithText finds the processes whose command line has that text. A zero byte separates the arguments.
func processesWithText(text string) ([]int, error) {
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return nil, err
	}
	var found []int
	for _, name := range all {
		args, err := os.ReadFile(name)
		if err != nil || !bytes.Contains(args, []byte(text)) {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(name))); err == nil {
			found = append(found, pid)
		}
	}
	return found, nil
}

// orphans holds the dnsmasq processes that an earlier daemon has left running, keyed by the argument that identifies their
// network. This daemon stops its own processes, so it searches for orphans only once.
type orphans struct {
	search sync.Once
	found  map[string][]int
	err    error
}

// stopOrphan stops the orphaned dnsmasq of this network, if there is one.
func (m *Manager) stopOrphan(n Network) error {
	pids, err := m.orphansOf(n)
	if err != nil {
		return err
	}
	return stopAll(pids)
}

// orphansOf returns the orphaned dnsmasq processes of a network that still run.
func (m *Manager) orphansOf(n Network) ([]int, error) {
	m.left.search.Do(func() { m.left.found, m.left.err = m.findOrphans() })
	if m.left.err != nil {
		return nil, m.left.err
	}
	arg := m.leaseArg(n)
	return slices.DeleteFunc(slices.Clone(m.left.found[arg]), func(pid int) bool {
		args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		return err != nil || !bytes.Contains(args, []byte("\x00"+arg+"\x00")) // the process has ended since then
	}), nil
}

// findOrphans finds the dnsmasq processes of all networks of this daemon.
func (m *Manager) findOrphans() (map[string][]int, error) {
	prefix := "--dhcp-leasefile=" + filepath.Join(m.cfg.Dir, "networks") + "/"
	all, err := processesWithText("\x00" + prefix)
	found := map[string][]int{}
	for _, pid := range all {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		for arg := range strings.SplitSeq(string(args), "\x00") {
			if strings.HasPrefix(arg, prefix) {
				found[arg] = append(found[arg], pid)
			}
		}
	}
	return found, err
}

// stopOrphans stops the orphaned dnsmasq processes of all networks.
func (m *Manager) stopOrphans() error {
	found, err := m.findOrphans()
	for _, left := range found {
		err = errors.Join(err, stopAll(left))
	}
	return err
}

func stopAll(left []int) error {
	for _, pid := range left {
		if err := stopProcess(pid); err != nil {
			return fmt.Errorf("stop orphaned dnsmasq process %d: %w", pid, err)
		}
	}
	return nil
}

// stopProcess stops a process that is not a child of this one, and waits for it to exit.
func stopProcess(pid int) error {
	handle, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	} else if err != nil {
		return err
	}
	defer unix.Close(handle)
	return stopHandle(handle)
}

// stopHandle stops the process of a pidfd, and waits for it to exit.
func stopHandle(handle int) error {
	if err := unix.PidfdSendSignal(handle, unix.SIGTERM, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
		return err
	}
	gone, err := waitFor(handle)
	if err != nil || gone {
		return err
	}
	if err := unix.PidfdSendSignal(handle, unix.SIGKILL, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
		return err
	}
	_, err = waitFor(handle)
	return err
}

// waitFor waits for the process to exit, for at most stopTimeout.
func waitFor(handle int) (gone bool, err error) {
	for deadline := time.Now().Add(stopTimeout); ; {
		left := max(time.Until(deadline), 0)
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(handle), Events: unix.POLLIN}}, int(left/time.Millisecond))
		if !errors.Is(err, unix.EINTR) {
			return ready > 0, err
		}
	}
}
