package network

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"incusd/internal/host/pidfd"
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
	handle, err := pidfd.Open(pid)
	if errors.Is(err, unix.ESRCH) {
		return nil
	} else if err != nil {
		return err
	}
	defer handle.Close()
	return stopHandle(handle)
}

// stopHandle stops a process, and waits for it to exit. It gives up without an error if the process outlasts SIGKILL.
func stopHandle(handle *pidfd.Handle) error {
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		if err := handle.Signal(signal); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		if handle.Wait(ctx) != nil { // a process that cannot be awaited gets the whole time, too
			<-ctx.Done()
		}
		cancel()
		if handle.Exited() {
			break
		}
	}
	return nil
}
