// Package runtime starts, stops and enters the system containers of this machine.
//
// It is the only package that knows LXC, whose programs do the work. Each container has a folder below Runtime's, with
// its configuration and logs. A container belongs to no process of the daemon: it runs on when the daemon ends, and the
// next daemon finds it by the monitor that LXC leaves beside it.
//
// The package does not know why a container should run, nor where its files come from. Whoever uses it starts a
// container again that has rebooted.
package runtime

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/keyedmutex"
)

const (
	// startTime is how long LXC may take until init runs. Without load it takes some 30 milliseconds.
	startTime = time.Minute
	// killTime is how long a container may take to end after its init was killed.
	killTime  = 30 * time.Second
	pollPause = 5 * time.Millisecond
	// haltPause is the time between two requests to halt.
	haltPause = time.Second
)

// Runtime is what runs the containers in one folder. Its methods may be called at the same time.
type Runtime struct {
	dir        string
	log        *slog.Logger
	locks      keyedmutex.Mutex // of what starts and removes a container, by its name
	self       program
	processors processors
	lxcfs      string // see lxcfsPath
	// serving has the processes that serve the files of stopped containers.
	serving serving
	// lxcTimeout bounds the start and the cleanup of a container. LXC is killed when it expires.
	lxcTimeout time.Duration
}

// State is what a container is doing. PID is that of its init on this machine. It and StartedAt are zero unless the
// container runs or is frozen.
type State struct {
	Status    api.StatusCode
	PID       int
	StartedAt time.Time
}

// New makes the runtime of the containers in dir, which Start makes if it is missing.
func New(dir string, log *slog.Logger) *Runtime {
	// LXC's programs pass on to containers whatever they inherit. So nothing that this process was started with may be
	// inherited, beside the three usual streams.
	if err := unix.CloseRange(3, math.MaxInt32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		log.Warn("keep the daemon's open files from containers", "err", err)
	}
	// They also pass on that a signal is ignored, as it is under nohup. One that is caught is not ignored by programs that
	// this process starts, and does nothing here.
	if signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)
	}
	return &Runtime{dir: dir, log: log, self: program{path: "/proc/self/exe"}, lxcfs: lxcfsPath, lxcTimeout: 10 * time.Second}
}

// Check says why this machine cannot run containers; nil if it can.
func (r *Runtime) Check() error {
	if os.Geteuid() != 0 {
		return errors.New("containers need a daemon that runs as root")
	}
	for _, name := range []string{"lxc-start", "lxc-attach"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("containers need LXC, and %s is not installed: install the package lxc", name)
		}
	}
	// The kernel gives the files of a container other owners. It can do so since 5.12, LXC since 5.0.
	var name unix.Utsname
	if err := unix.Uname(&name); err != nil {
		return fmt.Errorf("ask for the kernel's version: %w", err)
	}
	if release := unix.ByteSliceToString(name.Release[:]); !atLeast(release, 5, 12) {
		return fmt.Errorf("containers need Linux 5.12 or later, and this is %s", release)
	}
	version, err := LXCVersion()
	if err != nil {
		return fmt.Errorf("ask for LXC's version: %w", err)
	}
	if !atLeast(version, 5, 0) {
		return fmt.Errorf("containers need LXC 5.0 or later, and this is %s", version)
	}
	_, err = readHierarchies()
	return err
}

// LXCVersion returns the version of LXC on this machine. It fails if LXC is not installed.
func LXCVersion() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	version, err := exec.CommandContext(ctx, "lxc-start", "--version").Output()
	return strings.TrimSpace(string(version)), err
}

// atLeast tells whether a version such as 6.1.0-13-amd64 is major.minor or later.
func atLeast(version string, major, minor int) bool {
	first, rest, _ := strings.Cut(version, ".")
	second := rest[:len(rest)-len(strings.TrimLeft(rest, "0123456789"))]
	a, errA := strconv.Atoi(first)
	b, errB := strconv.Atoi(second)
	return errA == nil && errB == nil && (a > major || a == major && b >= minor)
}

// checkName refuses what cannot be a folder, a cgroup and a part of LXC's configuration alike.
func checkName(name string) error {
	letters := "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	if name == "" || len(name) > 200 || strings.Trim(name, letters+"_.-") != "" || strings.Trim(name[:1], letters) != "" {
		return fmt.Errorf("%q cannot be the name of a container on this machine", name)
	}
	return nil
}

func (r *Runtime) path(name string, file ...string) string {
	return filepath.Join(append([]string{r.dir, name}, file...)...)
}

// lxcPath is where LXC would look for containers. Nothing is there, but LXC insists that root of a container could go
// there, which the folder of the daemon's data may forbid.
const lxcPath = "/run"

// lxcName is how LXC names a container in control groups and sockets, which all daemons of a machine share.
func (r *Runtime) lxcName(name string) string {
	hash := fnv.New32a()
	hash.Write([]byte(r.dir))
	return fmt.Sprintf("%s.%08x", name, hash.Sum32())
}

// lxcDir is where LXC writes a container's AppArmor profile.
func (r *Runtime) lxcDir(name string) string { return filepath.Join(lxcPath, r.lxcName(name)) }

// Start starts a container and returns when its init runs. Whatever else happens, nothing of the container runs
// afterwards, and the error has the cause. A container that runs already is left alone, and is an error.
func (r *Runtime) Start(ctx context.Context, s Spec) error {
	if err := checkName(s.Name); err != nil {
		return err
	}
	defer r.locks.Lock(s.Name)()
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	if err := r.clear(ctx, s.Name); err != nil {
		return err
	}
	r.serving.end(s.Name) // nobody may put a link in the way of what is mounted
	if err := os.MkdirAll(r.path(s.Name), 0o700); err != nil {
		return err
	}
	// Mounts are in the container as soon as its init runs, and are not needed here any longer.
	defer func() {
		if err := unstage(r.stagingDir(s.Name)); err != nil {
			r.log.Warn("unmount what a container has got", "container", s.Name, "err", err)
		}
	}()
	started, run := false, r.run(s.Name, true)
	defer func() {
		if !started {
			r.tidy(s.Name, run)
		}
	}()
	now, cpus, err := r.prepare(ctx, s)
	if err != nil {
		return err
	}
	err = r.launch(ctx, s.Name)
	if err == nil {
		err = s.Syscalls.check(r.path(s.Name, "lxc.log"))
	} else if r.lacksIDMapping(s) {
		err = api.Errorf(api.DriverUnavailable, "The file system of the container's storage pool does not support idmapped mounts").
			WithHint("ZFS needs version 2.2, which Debian 12 has in bookworm-backports; or use a pool on btrfs, LVM, ext4 or XFS")
	} else if s.Syscalls.Allow != "" {
		err = fmt.Errorf("%w; a start may need a system call that security.syscalls.allow does not name", err)
	}
	if started = err == nil; started {
		r.moveOn(s.Name, cpus)
		if err := r.noteLinks(now); err != nil { // then Change finds them by their names
			r.log.Warn("note the network interfaces of a container", "container", s.Name, "err", err)
		}
		return nil
	}
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), killTime)
	defer cancel()
	return errors.Join(err, r.Kill(after, s.Name))
}

// prepare mounts what a container is to have, and writes its configuration. It returns what the container will run with, and
// its processors.
func (r *Runtime) prepare(ctx context.Context, s Spec) (now running, cpus string, err error) {
	cgroups, err := readHierarchies()
	if err != nil {
		return now, "", err
	}
	if err := s.Modules.load(ctx); err != nil {
		return now, "", err
	}
	s.Mounts = byPlace(withDefaultDevices(s.Mounts))
	shown, err := r.shown(s)
	if err != nil {
		return now, "", err
	}
	override, err := r.confinePrivileged(&s)
	if err != nil {
		return now, "", err
	}
	mounts, err := r.stage(s, slices.Concat(override, s.Mounts, shown))
	if err != nil {
		return now, "", err
	}
	now.Spec, now.Places, now.MountIDs = s, map[string]string{}, map[string]uint64{}
	for _, m := range s.Mounts {
		now.MountIDs[m.place()] = notMounted
	}
	for _, m := range mounts {
		delete(now.MountIDs, m.place())
		if m.point != m.place() {
			now.Places[m.place()] = m.point
		}
	}
	if cpus, err = r.share(s.Name, s.Limits); err != nil {
		return now, "", err
	}
	s.Limits.CPUs = cpus
	text, err := s.config(r.path(s.Name), cgroups, mounts)
	if err != nil {
		return now, "", err
	}
	return now, cpus, errors.Join(replace(r.path(s.Name, "seccomp"), s.Syscalls.profile()), replace(r.path(s.Name, "config"), text), now.save(r))
}

// launch has LXC start what is configured, and returns the cause if it does not run then.
func (r *Runtime) launch(ctx context.Context, name string) error {
	// The end of ctx does not end LXC's program, since what it has begun would go on without it.
	hard, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTime+killTime)
	defer cancel()
	cmd := r.command(hard, "lxc-start", name, "--logfile", r.path(name, "lxc.log"), "--logpriority", "INFO", "--pidfile", r.path(name, "monitor.pid"))
	done := make(chan error, 1)
	go func() { done <- cmd.Run() }()
	var failed error
	select {
	case failed = <-done:
	case <-ctx.Done():
		// It is done in a moment, and then Start kills the container. A container that is killed earlier makes it hang.
		select {
		case <-done:
		case <-time.After(r.lxcTimeout):
			if err := r.Kill(hard, name); err != nil {
				return err
			}
			<-done
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	state, err := r.State(name)
	if err != nil {
		return err
	}
	if failed == nil && state.PID != 0 {
		r.log.Debug("container started", "container", name, "pid", state.PID)
		return nil
	}
	if cause := firstError(r.path(name, "lxc.log")); cause != "" {
		return errors.New(cause)
	}
	if failed != nil {
		return failed
	}
	return errors.New("its init ended at once") // LXC does not call that a failure
}

// clear waits until a former run of a container has ended, and removes what it left where it could not clean up.
func (r *Runtime) clear(ctx context.Context, name string) error {
	m, err := r.monitor(name)
	if err != nil {
		return err
	}
	if m != nil {
		defer m.close()
		init, err := m.init()
		if err != nil {
			return err
		}
		if init != nil {
			init.close()
			return errors.New("the container is running")
		}
		if err := m.ended(ctx); err != nil {
			return fmt.Errorf("wait until the former run of the container is cleaned up: %w", err)
		}
	}
	if err := errors.Join(unstage(r.stagingDir(name)), os.RemoveAll(r.path(name, "devices"))); err != nil {
		return err
	}
	for _, file := range []string{"lxc.log", "monitor.pid", consoleLog, formerConsoleLog, againFile} {
		if err := os.Remove(r.path(name, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	cgroups, err := readHierarchies()
	if err != nil {
		return err
	}
	if err := cgroups.killOrphans(ctx, r.lxcName(name)); err != nil {
		return err
	}
	r.processors.mu.Lock() // as tidy, which may remove the same files
	defer r.processors.mu.Unlock()
	return r.removeLXCFiles(name)
}

// removeLXCFiles removes LXC's directory of a container without processes. Earlier versions staged mounts there.
func (r *Runtime) removeLXCFiles(name string) error {
	return errors.Join(r.unloadProfile(name), unstage(r.lxcDir(name)))
}

// command is a call of one of LXC's programs. It gets nothing of the daemon's environment. Its PATH has no newuidmap:
// with that, LXC refuses ranges of IDs that are not in /etc/subuid.
func (r *Runtime) command(ctx context.Context, program, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, append([]string{"--lxcpath", lxcPath, "--name", r.lxcName(name), "--rcfile", r.path(name, "config")}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // a Ctrl-C for the daemon is not for containers
	var path []string
	for _, folder := range []string{"/usr/sbin", "/sbin"} { // for apparmor_parser
		if _, err := os.Stat(folder + "/newuidmap"); err != nil {
			path = append(path, folder)
		}
	}
	cmd.Env = []string{"PATH=" + strings.Join(path, ":")}
	return cmd
}

// replace atomically replaces a file: LXC cannot reach a container with a truncated configuration. It does not sync,
// because every start rewrites these files and no container outlives a power failure.
func replace(path, text string) error {
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// State looks at a container. One that is not there is Stopped. Starting and Stopping are the few milliseconds in which
// LXC makes the container ready and cleans up behind it.
func (r *Runtime) State(name string) (State, error) {
	m, err := r.monitor(name)
	if err != nil || m == nil {
		return State{Status: api.Stopped}, err
	}
	defer m.close()
	init, err := m.init()
	if err != nil {
		return State{}, err
	}
	if init == nil {
		if _, ended := r.loggedEnd(name); ended {
			return State{Status: api.Stopping}, nil
		}
		return State{Status: api.Starting}, nil
	}
	defer init.close()
	s := State{Status: api.Running, PID: init.pid}
	var g cgroups
	if s.StartedAt, err = init.startedAt(); err == nil {
		g, err = cgroupsOf(init.pid)
	}
	switch {
	case err != nil && init.gone():
		return State{Status: api.Stopping}, nil
	case err != nil:
		return State{}, err
	case g.frozen():
		s.Status = api.Frozen
	}
	return s, nil
}

// Wait returns when the container has ended, and says how. For one that does not run it says how it ended last. A
// container that rebooted has ended, too: only a new start gives it its present configuration.
func (r *Runtime) Wait(ctx context.Context, name string) (End, error) {
	r.unstageOrphaned(ctx, name)
	m, err := r.monitor(name)
	if err != nil {
		return End{}, err
	}
	if m != nil {
		defer m.close()
		init, err := m.init()
		if err != nil {
			return End{}, err
		}
		if init != nil {
			defer init.close()
		}
		if err := r.outlast(ctx, name, m, init); err != nil {
			return End{}, err
		}
	}
	return r.lastEnd(name), nil
}

// outlast waits for the end of a container's processes, and cleans up behind them. Init, if it is not nil, outlives a
// monitor that was killed by a moment.
func (r *Runtime) outlast(ctx context.Context, name string, monitor, init *process) error {
	run := r.run(name, false)
	if err := monitor.ended(ctx); err != nil {
		return err
	}
	if init != nil {
		if err := init.ended(ctx); err != nil {
			return err
		}
	}
	r.tidy(name, run)
	return nil
}

// Stop asks the container's init to halt, and returns when the container has ended. A frozen one is thawed. Init may not
// listen yet, so it is asked again each second until ctx ends. A container that does not run is no error.
func (r *Runtime) Stop(ctx context.Context, name string) error {
	for {
		init, err := r.init(name)
		if err == nil && init != nil { // else LXC may still clean up behind it
			err = errors.Join(thaw(init), init.signal(r.haltSignal(name, init)))
			init.close()
		}
		if err != nil {
			return fmt.Errorf("ask the container to halt: %w", err)
		}
		pause, cancel := context.WithTimeout(ctx, haltPause)
		_, err = r.Wait(pause, name)
		cancel()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case !errors.Is(err, context.DeadlineExceeded):
			return err
		}
	}
}

// Kill ends a container at once, also a frozen one, and returns when it has ended. One that does not run is no error.
func (r *Runtime) Kill(ctx context.Context, name string) error {
	m, err := r.monitor(name)
	if err != nil || m == nil {
		return err
	}
	defer m.close()
	run := r.run(name, false)
	tick := time.NewTicker(pollPause)
	defer tick.Stop()
	for limit := time.Now().Add(r.lxcTimeout); !m.gone(); {
		init, err := m.init()
		switch {
		case err != nil:
		case init != nil:
			// The older kind of freezer lets the signal through only when it thaws.
			err = errors.Join(init.signal(unix.SIGKILL), thaw(init))
			init.close()
			limit = time.Now().Add(r.lxcTimeout)
		case time.Now().After(limit):
			// LXC cleans up in a moment, but hangs if init was killed before it was ready.
			err = m.signal(unix.SIGKILL)
		}
		if err != nil {
			return fmt.Errorf("kill the container: %w", err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("kill the container: %w", ctx.Err())
		case <-tick.C:
		}
	}
	r.tidy(name, run)
	return nil
}

// Remove removes what is left of a container that has stopped: its configuration and logs. Its files stay.
func (r *Runtime) Remove(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	defer r.locks.Lock(name)()
	ctx, cancel := context.WithTimeout(ctx, killTime)
	defer cancel()
	if err := r.clear(ctx, name); err != nil {
		return err
	}
	r.serving.end(name)
	r.forget(name)
	if err := os.Remove("/run/lxc/lock" + lxcPath + "/." + r.lxcName(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(r.path(name))
}
