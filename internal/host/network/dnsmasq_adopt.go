package network

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/vishvananda/netlink"

	"incusd/internal/host/pidfd"
)

// processFile has the PID of a bridge's dnsmasq and a hash of its configuration, for the next daemon.
const processFile = "dnsmasq.process"

// Detach ends the supervision of the networks' processes. The dnsmasq of a bridge with ports keeps serving them, and the
// next Manager adopts it. The others are stopped.
func (m *Manager) Detach() error {
	m.linkCache.Reset()
	links, err := retryDump(netlink.LinkList)
	m.servers.stopAll(func(s *server) bool {
		bridge := slices.IndexFunc(links, func(l netlink.Link) bool { return l.Attrs().Name == s.network.Name })
		return bridge >= 0 && slices.ContainsFunc(links, func(l netlink.Link) bool {
			return l.Attrs().MasterIndex == links[bridge].Attrs().Index
		})
	})
	return err
}

func processRecord(pid int, key string) string {
	return fmt.Sprintf("%d %x\n", pid, sha256.Sum256([]byte(key)))
}

// adoptable returns the dnsmasq of an earlier daemon if it runs with that configuration; otherwise 0. A process whose
// program or library has been upgraded is not adopted.
func (m *Manager) adoptable(n Network, key string) int {
	record, _ := os.ReadFile(filepath.Join(m.dir(n), processFile))
	pids, _ := m.orphansOf(n) // stopOrphan reports the error
	here, _ := os.Readlink("/proc/thread-self/ns/net")
	for _, pid := range pids {
		where, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
		if string(record) == processRecord(pid, key) && !runsReplacedCode(pid) && (err != nil || where == here) {
			return pid
		}
	}
	return 0
}

// deletedCode matches an executable mapping of a deleted file in /proc/PID/maps.
var deletedCode = regexp.MustCompile(`(?m)^\S+ r-xp .* \(deleted\)$`)

func runsReplacedCode(pid int) bool {
	mappings, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid)) // the supervisor notices a process that has exited
	return deletedCode.Match(mappings)
}

// watchAdopted is runOnce for a process that is not a child of this one.
func (s *server) watchAdopted(pid int, ready func()) (served bool, err error) {
	handle, err := pidfd.Open(pid)
	if err != nil {
		return false, err
	}
	defer handle.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	exited := make(chan error, 1)
	go func() { exited <- handle.Wait(ctx) }()

	process, _ := os.FindProcess(pid) // never fails on Unix
	s.setProcess(process)
	defer s.setProcess(nil)
	ready()
	select {
	case <-s.stopped:
		if s.detached {
			return true, nil
		}
		cancel()
		<-exited // stopHandle waits itself
		return true, stopHandle(handle)
	case err := <-exited:
		if err != nil { // the process cannot be awaited, and must not run beside its replacement
			return true, errors.Join(err, stopHandle(handle))
		}
		return true, errors.New("dnsmasq exited unexpectedly")
	}
}
