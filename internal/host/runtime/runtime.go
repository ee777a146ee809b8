// Package runtime starts, stops and enters the containers of this host.
//
// It is the only package that knows LXC, whose programs do the work. Each container has a directory below Runtime's,
// with its configuration and logs. Containers are independent of the daemon: they keep running when it exits, and the
// next daemon finds them by their LXC monitor processes.
//
// The package does not know why a container should run, nor where its files come from. The caller restarts a container
// that has rebooted.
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
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/host/runtime/inside"
	"incusd/internal/shared/bounded"
)

const (
	// startTimeout is how long LXC may take until init runs. Without load it takes some 30 milliseconds.
	startTimeout = time.Minute
	// killTimeout is how long a container may take to exit after its init was killed.
	killTimeout  = 30 * time.Second
	pollInterval = 5 * time.Millisecond
	// haltInterval is the time between two halt signals.
	haltInterval = time.Second
)

// Runtime manages the containers in one directory. It is safe for concurrent use.
type Runtime struct {
	dir         string
	log         *slog.Logger
	locks       lock.Mutex // serializes starts, changes and removals, by container name
	loggers     lock.Mutex // serializes the starts of loggers, likewise
	self        program
	minimalInit program
	cpuBalancer cpuBalancer
	lxcfs       string // see lxcfsPath
	// serving has the processes that serve the files of stopped containers.
	serving serving
	// holds has the locked heldFile of each container that this Runtime holds, by name.
	holds sync.Map
	// liveContainers is the cache of live, by name.
	liveContainers lock.Map[*liveContainer]
	addressCache   func() (*addressCache, error)
	// lxcTimeout bounds the start and the cleanup of a container. LXC is killed when it expires.
	lxcTimeout time.Duration
	// checked is when CheckSpec has last seen Check succeed.
	checked atomic.Pointer[time.Time]
}

// State is the status of a container. PID is the host PID of its init. It and StartedAt are zero unless the container
// runs or is frozen.
type State struct {
	Status    api.StatusCode
	PID       int
	StartedAt time.Time
	// FrozenByDaemon says that Hold has frozen the container, and Suspended that Resume would thaw it otherwise.
	FrozenByDaemon, Suspended bool
}

// New returns the runtime of the containers in dir, which Start creates if it is missing.
func New(dir string, log *slog.Logger) *Runtime {
	// LXC's programs pass inherited file descriptors on to containers. So every descriptor that this process was
	// started with, except the standard streams, must be close-on-exec.
	if err := unix.CloseRange(3, math.MaxInt32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		log.Warn("cannot set close-on-exec on inherited file descriptors", "err", err)
	}
	// They also pass on ignored signals, such as SIGHUP under nohup. A handled signal is reset to its default in child
	// processes, and does nothing here.
	if signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)
	}
	return &Runtime{
		dir: dir, log: log, self: program{path: "/proc/self/exe"}, minimalInit: program{path: minimalInitPath},
		lxcfs: lxcfsPath, lxcTimeout: 10 * time.Second, addressCache: sync.OnceValues(openAddressCache),
	}
}

// Check returns why this host cannot run containers, or nil.
func (r *Runtime) Check() error {
	if os.Geteuid() != 0 {
		return errors.New("containers require incusd to run as root")
	}
	for _, name := range []string{"lxc-start", "lxc-attach"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("containers require LXC, but %s is not installed: install the lxc package", name)
		}
	}
	// Idmapped mounts need Linux 5.12 and LXC 5.0.
	var name unix.Utsname
	if err := unix.Uname(&name); err != nil {
		return fmt.Errorf("read the kernel version: %w", err)
	}
	if release := unix.ByteSliceToString(name.Release[:]); !atLeast(release, 5, 12) {
		return fmt.Errorf("containers require Linux 5.12 or later, found %s", release)
	}
	version, err := LXCVersion()
	if err != nil {
		return fmt.Errorf("read the LXC version: %w", err)
	}
	if !atLeast(version, 5, 0) {
		return fmt.Errorf("containers require LXC 5.0 or later, found %s", version)
	}
	_, err = readHierarchies()
	return err
}

// LXCVersion returns the version of LXC on this host. It fails if LXC is not installed.
func LXCVersion() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	version, _, err := bounded.Run(exec.CommandContext(ctx, "lxc-start", "--version"))
	return strings.TrimSpace(string(version)), err
}

// atLeast reports whether a version such as 6.1.0-13-amd64 is major.minor or later.
func atLeast(version string, major, minor int) bool {
	first, rest, _ := strings.Cut(version, ".")
	second := rest[:len(rest)-len(strings.TrimLeft(rest, "0123456789"))]
	a, errA := strconv.Atoi(first)
	b, errB := strconv.Atoi(second)
	return errA == nil && errB == nil && (a > major || a == major && b >= minor)
}

// checkName rejects a name that is not valid as a directory, as a cgroup and in LXC's configuration.
func checkName(name string) error {
	letters := "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	if name == "" || len(name) > 200 || strings.Trim(name, letters+"_.-") != "" || strings.Trim(name[:1], letters) != "" {
		return fmt.Errorf("%q is not a valid container name on this host", name)
	}
	return nil
}

func (r *Runtime) path(name string, file ...string) string {
	return filepath.Join(append([]string{r.dir, name}, file...)...)
}

// lxcPath is where LXC would look for containers. Nothing is there, but LXC insists that root of a container could go
// there, which the directory of the daemon's data may forbid.
const lxcPath = "/run"

// lxcName is how LXC names a container in cgroups and sockets, which all daemons of a host share.
func (r *Runtime) lxcName(name string) string {
	hash := fnv.New32a()
	hash.Write([]byte(r.dir))
	return fmt.Sprintf("%s.%08x", name, hash.Sum32())
}

// lxcDir is where LXC writes a container's AppArmor profile.
func (r *Runtime) lxcDir(name string) string { return filepath.Join(lxcPath, r.lxcName(name)) }

// minFree is the free space in bytes below which a failed start is attributed to the disk. LXC cannot log that cause.
const minFree = 1 << 20

// Start starts a container and returns when its init runs, or its Application has been executed. On failure, no process of
// the container remains, and the error has the cause. Starting a running container is an error, and does not affect it.
func (r *Runtime) Start(ctx context.Context, s Spec) error {
	if err := checkName(s.Name); err != nil {
		return err
	}
	defer r.locks.Lock(s.Name)()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := r.clear(ctx, s.Name); err != nil {
		return err
	}
	if s.Application == nil { // an application's log has the cause of its last exit
		if err := r.removeFiles(s.Name, consolelog.Current, consolelog.Rotated); err != nil {
			return err
		}
	}
	r.serving.end(s.Name) // a file session could put a symbolic link at a mount point
	if err := os.MkdirAll(r.path(s.Name), 0o700); err != nil {
		return err
	}
	// Mounts are in the container as soon as its init runs, and are not needed here any longer.
	defer func() {
		if err := unstage(r.stagingDir(s.Name)); err != nil {
			r.log.Warn("cannot unmount staged mounts", "container", s.Name, "err", err)
		}
	}()
	started, run := false, r.beginStart(s.Name)
	defer r.endStart(s.Name, run)
	defer func() {
		if !started {
			r.cleanUp(s.Name, run)
		}
	}()
	now, cpus, mounts, err := r.prepare(ctx, s)
	if err != nil {
		return err
	}
	starter, err := r.newStarter(s, mounts)
	if err != nil {
		return err
	}
	defer starter.close()
	err = r.launch(ctx, s.Name, starter.files()...)
	if err == nil {
		err = s.Syscalls.check(r.path(s.Name, "lxc.log"))
	} else if space, statErr := durable.SpaceOf(r.path(s.Name)); statErr == nil && (space.Free < minFree || space.NoInodes) {
		err = api.Errorf(api.DiskFull, "No space left on the disk that holds %s (%v)", r.path(s.Name), err)
	} else if r.lacksIDMapping(s) {
		err = api.Errorf(api.DriverUnavailable, "The file system of the container's storage pool does not support idmapped mounts").
			WithHint("ZFS needs version 2.2, which Debian 12 has in bookworm-backports; or use a pool on btrfs, LVM, ext4 or XFS")
	} else if s.Syscalls.Allow != "" {
		err = fmt.Errorf("%w; security.syscalls.allow may lack a system call that is required to start", err)
	}
	if err == nil {
		r.refreshPinning(s.Name, cpus)
		if err := r.recordLinks(now); err != nil { // then Change finds them by their names
			r.log.Warn("cannot record container network interfaces", "container", s.Name, "err", err)
		}
	}
	if err == nil && starter != nil {
		err = r.runApplication(ctx, s, starter)
	}
	started = err == nil
	if started {
		return nil
	}
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), killTimeout)
	defer cancel()
	return errors.Join(err, r.Kill(after, s.Name))
}

// prepare stages a container's mounts and writes its configuration. It returns the live configuration, the assigned
// CPUs and the mounts.
func (r *Runtime) prepare(ctx context.Context, s Spec) (now running, cpus string, mounts []stagedMount, err error) {
	cgroups, err := readHierarchies()
	if err != nil {
		return now, "", nil, err
	}
	if err := s.Modules.load(ctx); err != nil {
		return now, "", nil, err
	}
	s.Mounts = sortByTarget(withDefaultDevices(s.Mounts))
	shown, err := r.shown(s)
	if err != nil {
		return now, "", nil, err
	}
	if hasAppArmor() {
		s.allowUserNamespaces(appArmorParser)
	}
	override, err := r.confinePrivileged(&s)
	if err != nil {
		return now, "", nil, err
	}
	if err := s.denyOverlays(hasAppArmor()); err != nil {
		return now, "", nil, err
	}
	provided, err := r.applicationMounts(s)
	if err != nil {
		return now, "", nil, err
	}
	mounts, err = r.stage(s, slices.Concat(override, s.Mounts, shown, provided))
	if err != nil {
		return now, "", nil, err
	}
	now.Spec, now.Places, now.MountIDs = s, map[string]string{}, map[string]uint64{}
	for _, m := range s.Mounts {
		now.MountIDs[m.cleanTarget()] = notMounted
	}
	for _, m := range mounts {
		delete(now.MountIDs, m.cleanTarget())
		if m.point != m.cleanTarget() {
			now.Places[m.cleanTarget()] = m.point
		}
	}
	if cpus, err = r.share(s.Name, s.Limits); err != nil {
		return now, "", nil, err
	}
	s.Limits.CPUs = cpus
	text, err := s.config(r.path(s.Name), cgroups, mounts)
	if err != nil {
		return now, "", nil, err
	}
	err = errors.Join(replace(r.path(s.Name, "seccomp"), s.Syscalls.profile()), replace(r.path(s.Name, "config"), text), now.save(r))
	return now, cpus, mounts, err
}

// launch runs lxc-start, and returns the cause if the container is not running afterwards. Its init gets the inherited files.
func (r *Runtime) launch(ctx context.Context, name string, inherited ...*os.File) error {
	// ctx does not kill LXC's program, since the start would continue without it.
	hard, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTimeout+killTimeout)
	defer cancel()
	cmd := r.command(hard, "lxc-start", name, "--logfile", r.path(name, "lxc.log"), "--logpriority", "INFO",
		"--pidfile", r.path(name, "monitor.pid"))
	if len(inherited) > 0 {
		cmd.ExtraFiles = inherited
		cmd.Env = append(cmd.Env, fmt.Sprint(inside.InheritVariable, "=", unix.Stderr+len(inherited)))
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Run() }()
	var failed error
	select {
	case failed = <-done:
	case <-ctx.Done():
		// It finishes quickly, and then Start kills the container. Killing the container earlier makes it hang.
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
	return errors.New("its init exited immediately") // LXC does not call that a failure
}

// clear waits for the end of a container's previous run, and removes its leftovers.
func (r *Runtime) clear(ctx context.Context, name string) error {
	m, err := r.monitor(name)
	if err != nil {
		return err
	}
	if m != nil {
		defer m.Close()
		init, err := m.init()
		if err != nil {
			return err
		}
		if init != nil {
			init.Close()
			return errors.New("the container is running")
		}
		if err := m.Wait(ctx); err != nil {
			return fmt.Errorf("wait for cleanup of the container's previous run: %w", err)
		}
	}
	if err := errors.Join(unstage(r.stagingDir(name)), os.RemoveAll(r.path(name, "devices"))); err != nil {
		return err
	}
	if err := r.flushLog(name); err != nil {
		return err
	}
	ofRun := []string{
		"lxc.log", "monitor.pid", applicationFile, loggerFile, terminatedFile, stoppingFile, restartFile, awaitedFile,
		suspendedFile, suspendedFrozenFile,
	}
	if err := r.removeFiles(name, ofRun...); err != nil {
		return err
	}
	cgroups, err := readHierarchies()
	if err != nil {
		return err
	}
	if err := cgroups.killOrphans(ctx, r.lxcName(name)); err != nil {
		return err
	}
	r.cpuBalancer.mu.Lock() // as tidy, which may remove the same files
	defer r.cpuBalancer.mu.Unlock()
	return r.removeLXCFiles(name)
}

// removeFiles removes those of the files that exist in a container's directory.
func (r *Runtime) removeFiles(name string, files ...string) error {
	for _, file := range files {
		if err := durable.IgnoreMissing(os.Remove(r.path(name, file))); err != nil {
			return err
		}
	}
	return nil
}

// removeLXCFiles removes LXC's directory of a container without processes. Earlier versions staged mounts there.
func (r *Runtime) removeLXCFiles(name string) error {
	return errors.Join(r.unloadProfile(name), unstage(r.lxcDir(name)))
}

// command prepares a call of an LXC program, without the daemon's environment. Its PATH has no newuidmap, with which
// LXC would reject ID ranges that are not in /etc/subuid.
func (r *Runtime) command(ctx context.Context, program, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program,
		append([]string{"--lxcpath", lxcPath, "--name", r.lxcName(name), "--rcfile", r.path(name, "config")}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // a Ctrl-C for the daemon is not for containers
	var path []string
	for _, dir := range []string{"/usr/sbin", "/sbin"} { // for apparmor_parser
		if _, err := os.Stat(dir + "/newuidmap"); err != nil {
			path = append(path, dir)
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

// State returns the status of a container. An unknown container is Stopped. Starting and Stopping last the few
// milliseconds in which LXC sets up and cleans up the container.
func (r *Runtime) State(name string) (State, error) {
	m, err := r.monitor(name)
	if err != nil || m == nil {
		return State{Status: api.Stopped}, err
	}
	defer m.Close()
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
	defer init.Close()
	s := State{Status: api.Running, PID: init.pid}
	var g cgroups
	if s.StartedAt, err = init.startedAt(); err == nil {
		g, err = cgroupsOf(init.pid)
	}
	switch {
	case err != nil && init.Exited():
		return State{Status: api.Stopping}, nil
	case err != nil:
		return State{}, err
	case g.frozen():
		// Release and Resume thaw before they remove their marks, so without a mark only a second look tells who has frozen it.
		s.FrozenByDaemon, s.Suspended = r.marked(name, heldFile), r.marked(name, suspendedFile)
		if s.FrozenByDaemon || s.Suspended || g.frozen() {
			s.Status = api.Frozen
		}
	}
	return s, nil
}

// Wait waits for the container to exit, and returns how it did; for a stopped container, how it last exited. A reboot
// counts as an exit, because only a new start applies the current configuration.
func (r *Runtime) Wait(ctx context.Context, name string) (End, error) {
	r.unstageOrphaned(ctx, name)
	m, err := r.monitor(name)
	if err != nil {
		return End{}, err
	}
	if m == nil {
		r.releaseExited(name)
		return r.lastEnd(name), nil
	}
	defer m.Close()
	init, err := m.init()
	if err != nil {
		return End{}, err
	}
	if init != nil {
		defer init.Close()
		defer r.supervise(ctx, name, m, init)()
	}
	if err := r.waitAndCleanUp(ctx, name, m, init); err != nil {
		return End{}, err
	}
	return r.lastEnd(name), nil
}

// waitAndCleanUp waits for a container's processes to exit, and cleans up after them. init, if not nil, briefly
// outlives a killed monitor.
func (r *Runtime) waitAndCleanUp(ctx context.Context, name string, monitor, init *process) error {
	run := r.run(name)
	if err := monitor.Wait(ctx); err != nil {
		return err
	}
	if init != nil {
		_ = init.Signal(unix.SIGKILL) // an application loses its parent-death signal when it changes its user
		if err := init.Wait(ctx); err != nil {
			return err
		}
	}
	r.cleanUp(name, run)
	return nil
}

// Shutdown signals the container's init to halt, and waits for the container to exit. A frozen one is thawed. Init may not
// handle the signal yet, so it is repeated every second until ctx ends. It succeeds if the container is not running.
//
// An Application gets its signal only once; see shutdown. With mayKill, one that ignores the signal is killed after stopGrace.
func (r *Runtime) Shutdown(ctx context.Context, name string, mayKill bool) (killed bool, err error) {
	stop := shutdown{runtime: r, name: name, mayKill: mayKill}
	err = stop.run(ctx)
	return stop.killed, err
}

func (s *shutdown) run(ctx context.Context) error {
	r, name := s.runtime, s.name
	for {
		init, err := r.init(name)
		if err == nil && init != nil { // else LXC may still clean up behind it
			err = errors.Join(thaw(init), s.step(ctx, init))
			init.Close()
		}
		if err != nil {
			return fmt.Errorf("signal the container to shut down: %w", err)
		}
		if s.terminated { // which may have taken all the time that ctx had
			return r.awaitTermination(ctx, name)
		}
		pause, cancel := context.WithTimeout(ctx, haltInterval)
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

// Kill kills a container, even a frozen one, and waits for it to exit. It succeeds if the container is not running.
func (r *Runtime) Kill(ctx context.Context, name string) error {
	m, err := r.monitor(name)
	if err != nil {
		return err
	}
	if m == nil {
		r.releaseExited(name)
		return nil
	}
	defer m.Close()
	run := r.run(name)
	for limit := time.Now().Add(r.lxcTimeout); !m.Exited(); {
		init, err := m.init()
		switch {
		case err != nil:
		case init != nil:
			// The cgroup v1 freezer delivers the signal only after a thaw.
			err = errors.Join(init.Signal(unix.SIGKILL), thaw(init))
			init.Close()
			limit = time.Now().Add(r.lxcTimeout)
		case time.Now().After(limit):
			// LXC cleans up in a moment, but hangs if init was killed before it was ready.
			err = m.Signal(unix.SIGKILL)
		}
		if err != nil {
			return fmt.Errorf("kill the container: %w", err)
		}
		if !wait.Sleep(ctx, pollInterval) {
			return fmt.Errorf("kill the container: %w", ctx.Err())
		}
	}
	r.cleanUp(name, run)
	return nil
}

// Remove durably removes the configuration and logs of a stopped container. Its root file system stays.
func (r *Runtime) Remove(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	defer r.locks.Lock(name)()
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	if err := r.clear(ctx, name); err != nil {
		return err
	}
	r.serving.end(name)
	r.forget(name)
	r.liveContainers.Delete(name)
	if err := os.Remove("/run/lxc/lock" + lxcPath + "/." + r.lxcName(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.RemoveAll(r.path(name)); err != nil {
		return err
	}
	return durable.IgnoreMissing(durable.Sync(r.dir))
}
