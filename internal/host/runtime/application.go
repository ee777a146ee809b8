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
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/host/runtime/inside"
	"incusd/internal/wait"
)

// An application container is started in two steps. LXC runs this program in it, as inside.StartApplication, which reports to the
// daemon and waits. The daemon configures the network, and sends the command, which then replaces the program.
//
// PID 1 is LXC's minimal init, which reaps orphans. It kills all processes one second after a SIGTERM, so the stop signal goes
// to the application itself. It also waits for the application's orphans, so Wait ends those.

const (
	// minimalInitPath is where LXC's minimal init is installed.
	minimalInitPath = "/usr/sbin/init.lxc.static"
	// applicationFile, in a container's directory, has the host PID of the application.
	applicationFile = "application.pid"
	// orphanInterval is the time between the requests to end the processes that an application has left.
	orphanInterval = 100 * time.Millisecond
)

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

// stopSignal returns 0 if the signal is not set or not valid.
func (a *Application) stopSignal() unix.Signal {
	return cmp.Or(parseSignal(a.StopSignal), parseSignal("SIG"+a.StopSignal))
}

// application makes LXC run inside.StartApplication.
func (c *config) application(s Spec) error {
	switch a := s.Application; {
	case a == nil:
		return nil
	case len(a.Args) == 0:
		return api.Errorf(api.BadRequest, "The image has no entry point").WithHint("set oci.entrypoint to the command to run")
	case a.StopSignal != "" && a.stopSignal() == 0:
		return api.Errorf(api.BadRequest, "The image has the unknown stop signal %q", a.StopSignal)
	case rawValue(s.Raw, "init.cmd") != "":
		return api.Errorf(api.BadRequest, "An application container cannot have lxc.init.cmd").WithHint("set oci.entrypoint instead")
	}
	command := selfPath + " " + inside.ApplicationCommand
	if !s.Application.isInit() {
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
	// inherited has this program, the socket and the minimal init, until LXC has them.
	inherited []*os.File
}

func (r *Runtime) newStarter(s Spec) (*starter, error) {
	if s.Application == nil {
		return nil, nil
	}
	init, err := r.minimalInit.open(true)
	if err != nil {
		return nil, api.Errorf(api.DriverUnavailable, "Application containers require %s: %v", minimalInitPath, err).
			WithHint("install the liblxc-common package")
	}
	self, err := r.self.open(s.Privileged)
	if err != nil {
		return nil, errors.Join(err, init.Close())
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, errors.Join(err, init.Close(), self.Close())
	}
	return &starter{socket: ours, inherited: []*os.File{self, theirs, init}}, nil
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
	r.awaitLeases(ctx, s.Name)
	pid, result, err := t.receiveReport()
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	defer result.Close()
	defer context.AfterFunc(ctx, func() { _ = result.SetDeadline(time.Unix(1, 0)) })()
	if err := replace(r.path(s.Name, applicationFile), strconv.Itoa(pid)); err != nil {
		return err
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
		return 0, nil, errors.New("the container exited before its application was started; see its console log and its limits")
	}
	return pid, result, nil
}

// applicationStart returns the message for inside.StartApplication.
func (s Spec) applicationStart() inside.Application {
	a := s.Application
	environment := map[string]string{"HOME": a.home(), "HOSTNAME": s.Hostname}
	environment = collect.Merge(collect.Merge(environment, a.Environment), s.Environment)
	start := inside.Application{
		Command: inside.Command{
			Args: a.Args, Environment: environment, User: a.UID, Group: a.GID, Groups: a.Groups, Dir: path.Join("/", a.Dir),
		},
		Sysctls: map[string]string{},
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
	app, err = openProcess(pid)
	if app == nil {
		return nil, err == nil
	}
	status, err := app.readFile("status")
	if !strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", init.pid)) { // the ID may be another process's by now
		app.Close()
		return nil, err == nil
	}
	return app, true
}

// endOrphans makes a container exit when its application does, until stop is called.
func (r *Runtime) endOrphans(ctx context.Context, name string, init *process) (stop func()) {
	app, hasInit := r.application(name, init)
	if !hasInit {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if app != nil {
			defer app.Close()
			if app.Wait(ctx) != nil {
				return
			}
		}
		for wait.Sleep(ctx, orphanInterval) { // the init loses a signal that coincides with another
			_ = init.Signal(unix.SIGTERM)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}
