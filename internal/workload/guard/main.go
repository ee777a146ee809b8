package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/host/runtime"
	"incusd/internal/resolve"
)

// Command is the first argument of a guard process. The guard's directory and that of the containers follow.
const Command = "failover-guard"

// controlFD is the guard's end of a socket pair with the daemon that has started it.
const controlFD = 3

// Main runs a guard process, and returns its exit status. The process exits once its daemon has disconnected and it has
// no leases.
func Main(dir, containers string) int {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	if err := serve(dir, containers, log); err != nil {
		log.Error("failover guard failed", "err", err)
		return 1
	}
	return 0
}

func serve(dir, containers string, log *slog.Logger) error {
	// Neither memory pressure nor busy containers should cost a lease. Both settings may be denied.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)
	_ = unix.Setpriority(unix.PRIO_PGRP, 0, -10)

	control := os.NewFile(controlFD, "control")
	updates, reports := json.NewDecoder(control), json.NewEncoder(control)
	var u Update
	if err := updates.Decode(&u); err != nil { // the predecessor stays until this process can do its work
		return fmt.Errorf("read the first update: %w", err)
	}
	if err := replacePredecessor(dir); err != nil {
		return err
	}
	host := kernel{runtime.New(containers, log), map[netip.Addr]netlink.Addr{}}
	names := resolve.NewCache(resolve.CacheConfig{Lookup: resolve.System, Log: log}) // each update has the daemon's addresses
	g := New(Config{Dir: dir, Host: host, Names: names, Dial: (&net.Dialer{Timeout: 5 * time.Second}).DialContext, Log: log})
	go g.Run(context.Background())
	for {
		report, err := g.Update(u)
		if err != nil {
			return err
		}
		u = (Update{})
		if reports.Encode(report) != nil || updates.Decode(&u) != nil {
			break
		}
	}
	for ; !g.Idle(); time.Sleep(time.Second) {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) { // no daemon could replace this guard any more
			return err
		}
		for _, id := range g.instances() { // the daemon may have died while a replication round had them frozen
			if err := host.ReleaseAbandoned(id); err != nil {
				log.Debug("cannot release a container; retrying", "id", id, "err", err)
			}
		}
	}
	return nil
}

// replacePredecessor kills the guard that has the directory's lock, if any, and takes the lock until this process exits.
func replacePredecessor(dir string) error {
	fd, err := unix.Open(filepath.Join(dir, "guard.lock"), unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return fmt.Errorf("open the guard's lock: %w", err)
	}
	holder := func() int {
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		if unix.FcntlFlock(uintptr(fd), unix.F_GETLK, &lock) != nil || lock.Type == unix.F_UNLCK {
			return 0
		}
		return int(lock.Pid)
	}
	for limit := time.Now().Add(startTimeout); time.Now().Before(limit); time.Sleep(5 * time.Millisecond) {
		if unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}) == nil {
			return nil
		}
		pid := holder()
		if pidfd, err := unix.PidfdOpen(pid, 0); err == nil {
			if holder() == pid { // so the PID has not been reused
				_ = unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0)
			}
			unix.Close(pidfd)
		}
	}
	return errors.New("the previous guard does not exit")
}
