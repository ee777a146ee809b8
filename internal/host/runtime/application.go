package runtime

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/host/runtime/inside"
)

// An application container is started in two steps. LXC runs this program in it, as inside.StartApplication, which reports to the
// daemon and waits. The daemon configures the network, and sends the command, which then replaces the program.
//
// PID 1 is the application or LXC's minimal init, which reaps orphans. That init kills all processes one second after a SIGTERM,
// so the stop signal goes to the application itself. It also waits for the application's orphans, so Wait ends those.

const (
	// minimalInitPath is where LXC's minimal init is installed.
	minimalInitPath = "/usr/sbin/init.lxc.static"
	// applicationFile, in a container's directory, has the host PID of the application.
	applicationFile = "application.pid"
	// orphanInterval is the time between the requests to end the processes that an application has left.
	orphanInterval = 100 * time.Millisecond
)

var errExitedEarly = errors.New("the container exited before its application was started; see its console log and its limits")

// An Application is the process that a container runs in place of /sbin/init.
type Application struct {
	// Args begins with the program, which is looked up in PATH.
	Args []string
	// Environment is the image's. That of the Spec takes precedence.
	Environment map[string]string
	// Dir is the working directory. It is created if it is missing.
	Dir      string
	UID, GID uint32
	Groups   []uint32
	// Home is the default of HOME for the processes of UID; empty if it is not known.
	Home string
	// StopSignal is a name such as SIGQUIT or QUIT, or a number; empty for SIGTERM.
	StopSignal string
	// Tmpfs has the directories that are empty at each start.
	Tmpfs []string
	// Volumes has the image's VOLUMEs. Its layers may lack these directories, so DockerDefaults creates them.
	Volumes []string `json:",omitempty"`
	// NoTerminal connects the standard streams to pipes in place of the console. NoInit makes the application PID 1.
	// DockerDefaults selects Docker's behavior for stops, the name files, and the directory of commands. All three are false in
	// the record of a container that release 0.4.0 has started.
	NoTerminal, NoInit, DockerDefaults bool
	// Network is the initial configuration; see SetNetwork.
	Network Network `json:"-"`
}

// isInit reports whether the application is an init system, which must be PID 1.
func (a *Application) isInit() bool {
	return slices.Contains([]string{"/init", "/s6-init", "/sbin/init", "/usr/bin/init", "/usr/sbin/init"}, a.Args[0])
}

// home returns Home or its default.
func (a *Application) home() string {
	if a.UID == 0 {
		return cmp.Or(a.Home, "/root")
	}
	return cmp.Or(a.Home, "/")
}

// application makes LXC run inside.StartApplication.
func (c *config) application(s Spec) error {
	switch a := s.Application; {
	case a == nil:
		return nil
	case len(a.Args) == 0:
		return api.Errorf(api.BadRequest, "The image has no entry point").WithHint("set oci.entrypoint to the command to run")
	case a.StopSignal != "" && ParseSignal(a.StopSignal) == 0:
		return api.Errorf(api.BadRequest, "The image has the unknown stop signal %q", a.StopSignal)
	case rawValue(s.Raw, "init.cmd") != "":
		return api.Errorf(api.BadRequest, "An application container cannot have lxc.init.cmd").WithHint("set oci.entrypoint instead")
	case a.NoTerminal && !s.hasLogger():
		return api.Errorf(api.BadRequest, "LXC does not write the log of an application container without a terminal").
			WithHint("remove lxc.console.* from raw.lxc, or set oci.terminal=true")
	}
	command := selfPath + " " + inside.ApplicationCommand
	if !s.Application.NoInit && !s.Application.isInit() {
		command = fmt.Sprintf("/proc/self/fd/%d --name application --quiet -- %s", inside.InitFD, command)
	}
	c.set("init.cmd", command)
	c.set("mount.entry", "mqueue dev/mqueue mqueue nosuid,nodev,noexec,create=dir,optional 0 0")
	return nil
}

// applicationMounts returns what an init system would otherwise provide. A device at the same path takes precedence.
func (r *Runtime) applicationMounts(s Spec) ([]Mount, error) {
	if s.Application == nil {
		return nil, nil
	}
	mounts, err := r.nameFileMounts(s)
	for _, dir := range append([]string{"/dev/shm"}, s.Application.Tmpfs...) {
		mounts = append(mounts, Mount{Target: dir, Memory: &MemoryDisk{Mode: 0o1777}, Flags: unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV})
	}
	return slices.DeleteFunc(mounts, func(builtin Mount) bool {
		return slices.ContainsFunc(s.Mounts, func(m Mount) bool { return m.cleanTarget() == builtin.cleanTarget() })
	}), err
}

// A starter is the daemon's side of inside.StartApplication. It is nil for a system container.
type starter struct {
	socket *net.UnixConn
	// inherited has the files from inside.ProgramFD on, until LXC has them.
	inherited []*os.File
	// output is the read end of the container's output, until a logger has it.
	output *os.File
	logDir string
}

func (r *Runtime) newStarter(s Spec, mounts []stagedMount) (*starter, error) {
	if s.Application == nil {
		return nil, nil
	}
	self, err := r.self.open(s.Privileged)
	if err != nil {
		return nil, err
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, errors.Join(err, self.Close())
	}
	t := &starter{socket: ours, inherited: []*os.File{self, theirs}, logDir: r.path(s.Name)}
	if err := t.openFiles(r, s, mounts); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// openFiles adds the inherited files from inside.InitFD on.
func (t *starter) openFiles(r *Runtime, s Spec, mounts []stagedMount) error {
	init, err := r.minimalInit.open(true)
	if err != nil {
		return api.Errorf(api.DriverUnavailable, "Application containers require %s: %v", minimalInitPath, err).
			WithHint("install the liblxc-common package")
	}
	t.inherited = append(t.inherited, init)
	if _, err := t.addPipe(s); err != nil { // the input
		return err
	}
	output, err := t.addPipe(s)
	if err != nil {
		return err
	}
	if t.output, err = reopen(output, unix.O_RDONLY); err != nil {
		return err
	}
	copies, err := r.createNameCopies(s, mounts)
	t.inherited = append(t.inherited, copies...)
	return errors.Join(err, consolelog.Append(t.logDir, nil)) // a running container has a log, even if it is silent
}

// addPipe adds both ends of a blocking pipe to the inherited files, and returns the read end. The pipe belongs to the application's
// user, who can then open /dev/stdout and /proc/1/fd/1.
func (t *starter) addPipe(s Spec) (int, error) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return -1, err
	}
	t.inherited = append(t.inherited, os.NewFile(uintptr(ends[0]), "pipe"), os.NewFile(uintptr(ends[1]), "pipe"))
	uid, gid := s.hostIDs(s.Application.UID, s.Application.GID)
	return ends[0], unix.Fchown(ends[0], uid, gid)
}

func (t *starter) files() []*os.File {
	if t == nil {
		return nil
	}
	return t.inherited
}

func (t *starter) closeInherited() {
	for _, f := range t.inherited {
		f.Close()
	}
	t.inherited = nil
}

func (t *starter) close() {
	if t != nil {
		t.closeInherited()
		t.socket.Close()
		if t.output != nil { // it may have the cause of a failed start
			consolelog.Drain(t.logDir, int(t.output.Fd()))
			t.output.Close()
		}
	}
}

// runApplication configures the network of a container that LXC has started, and returns when its application has been
// executed. The application may have exited by then.
func (r *Runtime) runApplication(ctx context.Context, s Spec, t *starter) error {
	t.closeInherited() // so that a read ends when the container exits
	defer context.AfterFunc(ctx, func() { _ = t.socket.SetDeadline(time.Unix(1, 0)) })()
	if err := r.setNetwork(ctx, s.Name, s.Application.Network); err != nil {
		return err
	}
	r.awaitLeases(ctx, s)
	pid, result, err := t.receiveReport()
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	defer result.Close()
	defer context.AfterFunc(ctx, func() { _ = result.SetDeadline(time.Unix(1, 0)) })()
	if err := replace(r.path(s.Name, applicationFile), strconv.Itoa(pid)); err != nil {
		return err
	}
	if s.hasLogger() {
		if err := r.handOverOutput(s.Name, t); err != nil {
			return fmt.Errorf("start the console logger: %w", err)
		}
	}
	if err := json.NewEncoder(t.socket).Encode(s.applicationStart()); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	failure, err := io.ReadAll(io.LimitReader(result, 4096))
	if len(failure) > 0 {
		return api.Errorf(api.BadRequest, "%s", failure).WithHint("see oci.entrypoint, oci.cwd, oci.uid and oci.gid in incus config show")
	}
	return err
}

// handOverOutput starts the first logger of a run.
func (r *Runtime) handOverOutput(name string, t *starter) error {
	m, err := r.monitor(name)
	if m == nil {
		return cmp.Or(err, errExitedEarly)
	}
	defer m.Close()
	init, err := m.init()
	if init == nil {
		return cmp.Or(err, errExitedEarly)
	}
	defer init.Close()
	if err := r.startLogger(name, m, init); err != nil {
		return err
	}
	t.output.Close()
	t.output = nil
	return nil
}

// receiveReport returns the host PID of inside.StartApplication, and the pipe to which it writes the cause of a failure.
func (t *starter) receiveReport() (pid int, result *os.File, err error) {
	control := make([]byte, 256)
	_, n, _, _, err := t.socket.ReadMsgUnix(make([]byte, 1), control)
	messages, _ := unix.ParseSocketControlMessage(control[:max(n, 0)])
	for _, message := range messages {
		if fds, err := unix.ParseUnixRights(&message); err == nil && len(fds) == 1 {
			_ = unix.SetNonblock(fds[0], true) // for the deadline
			result = os.NewFile(uintptr(fds[0]), "result")
		}
		if from, err := unix.ParseUnixCredentials(&message); err == nil {
			pid = int(from.Pid)
		}
	}
	if err != nil || result == nil {
		return 0, nil, errExitedEarly
	}
	return pid, result, nil
}

// applicationStart returns the message for inside.StartApplication.
func (s Spec) applicationStart() inside.Application {
	a := s.Application
	environment := map[string]string{"HOME": a.home(), "HOSTNAME": s.Hostname}
	if a.DockerDefaults && !a.NoTerminal {
		environment["TERM"] = "xterm"
	}
	environment = collect.Merge(collect.Merge(environment, a.Environment), s.Environment)
	start := inside.Application{
		Command: inside.Command{
			Args: a.Args, Environment: environment, User: a.UID, Group: a.GID, Groups: a.Groups, Dir: path.Join("/", a.Dir),
		},
		Sysctls: map[string]string{}, Pipes: a.NoTerminal, TakeTerminal: !a.NoTerminal && !a.isInit(),
	}
	if a.DockerDefaults {
		start.Groups = collect.Union([]uint32{a.GID}, a.Groups...) // so that a setgid program keeps the primary group
		start.Directories, start.DockerFiles = a.Volumes, true
	}
	// Images expect that any user can bind any port, and can ping. With the type none, the network namespace is the host's.
	for name, value := range map[string]string{"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 65535"} {
		if s.Kernel.Settings[name] == "" && rawValue(s.Raw, "net.0.type") != "none" {
			start.Sysctls[name] = value
		}
	}
	return start
}

// application finds the application that runs below a container's minimal init. hasInit is false if the container has no such
// init, and app is nil if the application has exited.
func (r *Runtime) application(name string, init *process) (app *process, hasInit bool) {
	text, _ := os.ReadFile(r.path(name, applicationFile))
	pid, err := strconv.Atoi(string(text))
	if err != nil || pid == init.pid {
		return nil, false
	}
	app, err = init.openChild(pid)
	return app, err == nil
}

// supervise does what a running application container needs from the daemon, until stop is called.
func (r *Runtime) supervise(ctx context.Context, name string, monitor, init *process) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	tasks.Go(func() { r.endOrphans(ctx, name, init) })
	tasks.Go(func() { r.superviseLogger(ctx, name, monitor, init) })
	tasks.Go(func() { r.finishTermination(ctx, name, init) })
	return func() {
		cancel()
		tasks.Wait()
	}
}

// endOrphans makes a container with the minimal init exit when its application does. It blocks until ctx ends.
func (r *Runtime) endOrphans(ctx context.Context, name string, init *process) {
	app, hasInit := r.application(name, init)
	if !hasInit {
		return
	}
	if app != nil {
		defer app.Close()
		if app.Wait(ctx) != nil {
			return
		}
	}
	for wait.Sleep(ctx, orphanInterval) { // the init loses a signal that coincides with another
		_ = init.Signal(unix.SIGTERM)
	}
}
