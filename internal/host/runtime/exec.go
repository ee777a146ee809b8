package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/host/pidfd"
	"incusd/internal/host/runtime/inside"
	"incusd/internal/shared/bounded"
)

const (
	// enterTimeout bounds entering a container. Without load it takes some 20 milliseconds.
	enterTimeout = 30 * time.Second
	// outputGrace is how long output is awaited from a command's background processes.
	outputGrace = time.Second
)

// Command is a program to run in a container.
type Command struct {
	// Args begins with the program, which is looked up in PATH.
	Args []string
	// Environment is added to that of the container.
	Environment map[string]string
	// Defaults are variables that Environment and, in an application container, those of the image override.
	Defaults map[string]string
	// ExtendPath adds the program directories of Snap and NixOS to PATH, if the container has them.
	ExtendPath  bool
	User, Group uint32   // as they are inside
	Groups      []uint32 // the supplementary groups
	// AsApplication gives the command the user, groups, directory and Defaults with which the container's Application was
	// started. It has no effect in a system container.
	AsApplication bool
	// Dir is the working directory. The command does not run if its user cannot enter it.
	Dir string
	// defaultDir is used if Dir is empty. If that is empty or inaccessible too, HOME or the root is.
	defaultDir string
	// Terminal allocates a pseudo-terminal, of Width and Height characters if they are not 0.
	Terminal      bool
	Width, Height int
	// OwnGroup gives the command a process group, so that Process.Kill also kills its children.
	OwnGroup bool
	// Files serves files over stdin and stdout instead of running a program; see Runtime.Files.
	Files bool
}

// selfPath is the path of this program in a child process that has inherited it.
var selfPath = "/proc/self/fd/" + strconv.Itoa(inside.ProgramFD)

// helper returns the argument with which this program handles the command in the container.
func (c Command) helper() string {
	if c.Files {
		return FilesCommand
	}
	return inside.ExecCommand
}

// message returns the command for the helper, after within has been applied.
func (c Command) message() inside.Command {
	return inside.Command{
		Args: c.Args, Environment: c.Environment, ExtendPath: c.ExtendPath, User: c.User, Group: c.Group, Groups: c.Groups, Dir: c.Dir,
		DefaultDir: c.defaultDir, Terminal: c.Terminal, Width: c.Width, Height: c.Height, OwnGroup: c.OwnGroup,
	}
}

// Process is a command that runs in a container. With a terminal, Stdin and Stdout are that terminal, and Stderr is
// nil. The caller of Exec closes them.
type Process struct {
	Stdin          io.WriteCloser
	Stdout, Stderr io.ReadCloser

	terminal *os.File
	command  *process
	ownGroup bool
	ended    chan struct{}
	code     int
	err      error
}

// Exec starts a command in a running container. ctx bounds only the start, not the command.
func (r *Runtime) Exec(ctx context.Context, name string, c Command) (*Process, error) {
	if len(c.Args) == 0 || c.Args[0] == "" {
		return nil, errors.New("no command specified")
	}
	init, err := r.init(name)
	if err != nil {
		return nil, err
	}
	if init == nil {
		return nil, errors.New("the container is not running")
	}
	defer init.Close()
	if g, err := cgroupsOf(init.pid); err != nil {
		return nil, err
	} else if g.frozen() { // entering it would last until it thaws
		return nil, errors.New("the container is frozen")
	}
	if c.Defaults != nil || c.AsApplication {
		now, _ := r.readRunning(name) // without it the command's own values apply
		c = c.within(now.Spec)
	}
	ctx, cancel := context.WithTimeout(ctx, enterTimeout)
	defer cancel()
	p, err := r.enter(ctx, name, init.users(), c)
	if err != nil && !errors.Is(err, api.BadRequest) {
		return nil, fmt.Errorf("run a command in the container: %w", err)
	}
	return p, err
}

// within applies Defaults and AsApplication for a container that was started with s.
func (c Command) within(s Spec) Command {
	switch {
	case s.Application != nil && c.AsApplication:
		app := s.applicationStart()
		c.User, c.Group, c.Groups = app.User, app.Group, app.Groups
		c.defaultDir, c.Defaults = app.Dir, app.Environment
	case s.Application != nil:
		if c.User == s.Application.UID {
			c.Defaults = collect.Merge(c.Defaults, map[string]string{"HOME": s.Application.home()})
		}
		if s.Application.DockerDefaults {
			c.defaultDir = s.applicationStart().Dir
			c.Defaults = collect.Merge(c.Defaults, map[string]string{"HOSTNAME": s.Hostname})
		}
		if s.Application.DockerDefaults && c.Terminal {
			c.Defaults["TERM"] = "xterm"
		}
		c.Defaults = collect.Merge(c.Defaults, s.Application.Environment)
	}
	c.Environment = collect.Merge(c.Defaults, c.Environment)
	return c
}

// users returns the ID map of the container whose init is p.
func (p *process) users() IDs {
	var ids IDs
	for line := range strings.Lines(string(p.read("uid_map"))) {
		r := IDRange{Users: true}
		if n, _ := fmt.Sscan(line, &r.Inside, &r.Outside, &r.Size); n == 3 {
			ids = append(ids, r)
		}
	}
	return ids
}

func (r *Runtime) enter(ctx context.Context, name string, users IDs, c Command) (_ *Process, err error) {
	// An SFTP client could open /proc/self/exe, so that must not be a file of the host.
	self, err := r.self.open(users.root() == 0 || c.Files)
	if err != nil {
		return nil, err
	}
	defer self.Close()
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer ours.Close()
	defer theirs.Close()
	logPath := os.DevNull // on a full disk the command must still run, if only to free space
	switch log, err := os.CreateTemp(r.path(name), "exec-*.log"); {
	case err == nil:
		logPath = log.Name()
		log.Close()
		defer os.Remove(log.Name())
	case !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT):
		return nil, err
	}

	// The command does not use ctx, which bounds only the start.
	cmd := r.command(context.Background(), "lxc-attach", name, "--quiet", "--logfile", logPath, "--logpriority", "ERROR", "--clear-env",
		"--", selfPath, c.helper())
	cmd.ExtraFiles = []*os.File{self, theirs}
	p := &Process{ended: make(chan struct{}), ownGroup: c.OwnGroup}
	var inner []*os.File
	defer func() {
		for _, f := range inner {
			f.Close()
		}
		if err != nil {
			p.close()
		}
	}()
	if !c.Terminal {
		user, _ := users.outside(c.User)
		if inner, err = p.pipes(int(user)); err != nil {
			return nil, err
		}
		cmd.Stdin, cmd.Stdout, cmd.Stderr = inner[0], inner[1], inner[2]
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	theirs.Close() // so that a read ends when the child exits
	if err := p.begin(ctx, ours, c); err != nil {
		// When the socket is closed, the helper in the container exits by itself.
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if cause := firstError(logPath); cause != "" && ctx.Err() == nil && !errors.Is(err, api.BadRequest) {
			err = errors.New(cause)
		}
		return nil, err
	}
	go p.await(cmd)
	return p, nil
}

// begin sends the command, and obtains its process handle and terminal before it runs.
func (p *Process) begin(ctx context.Context, socket *net.UnixConn, c Command) error {
	defer context.AfterFunc(ctx, func() { _ = socket.SetDeadline(time.Unix(1, 0)) })()
	explain := func(err error) error { return errors.Join(ctx.Err(), err) }
	if err := json.NewEncoder(socket).Encode(c.message()); err != nil {
		return explain(err)
	}
	reply, control := make([]byte, 4096), make([]byte, 256)
	n, m, _, _, err := socket.ReadMsgUnix(reply, control)
	if err != nil {
		return explain(err)
	}
	if n == 0 {
		return errors.New("cannot attach to the container")
	}
	messages, err := unix.ParseSocketControlMessage(control[:m])
	if err != nil {
		return err
	}
	for _, message := range messages {
		if fds, err := unix.ParseUnixRights(&message); err == nil {
			for _, fd := range fds {
				_ = unix.SetNonblock(fd, true)
				p.terminal = os.NewFile(uintptr(fd), "terminal")
			}
		}
		if from, err := unix.ParseUnixCredentials(&message); err == nil {
			if p.command, err = openProcess(int(from.Pid)); err != nil {
				return err
			}
		}
	}
	var failure inside.Reply
	if err := bounded.Unmarshal(reply[:n], &failure, bounded.Small); err != nil {
		return err
	}
	if failure.IsOfDir {
		return api.Errorf(api.BadRequest, "Cannot enter the working directory %.200q: %s", c.Dir, failure.Error).
			WithHint("the command was not run; name a directory of the instance that the user %d may enter", c.User)
	}
	if failure.Error != "" {
		return errors.New(failure.Error)
	}
	if p.command == nil || c.Terminal != (p.terminal != nil) {
		return errors.New("the container has exited")
	}
	if c.Terminal {
		p.Stdin, p.Stdout = p.terminal, &output{file: p.terminal}
	}
	_, err = socket.Write([]byte{1})
	return explain(err)
}

// pipes creates the command's standard streams and returns its ends. They belong to its user, who may then open
// /dev/stdout.
func (p *Process) pipes(owner int) (inner []*os.File, err error) {
	for i := range 3 {
		read, write, err := os.Pipe()
		if err != nil {
			return inner, err
		}
		ours, theirs := read, write
		if i == 0 {
			ours, theirs = write, read
			p.Stdin = ours
		} else if i == 1 {
			p.Stdout = &output{file: ours}
		} else {
			p.Stderr = &output{file: ours}
		}
		inner = append(inner, theirs)
		if err := theirs.Chown(owner, -1); err != nil {
			return inner, err
		}
	}
	return inner, nil
}

// close closes what belongs to a command that was not started.
func (p *Process) close() {
	for _, c := range []io.Closer{p.Stdin, p.Stdout, p.Stderr} {
		if c != nil {
			c.Close()
		}
	}
	if p.terminal != nil {
		p.terminal.Close()
	}
	if p.command != nil {
		p.command.Close()
	}
}

func (p *Process) await(cmd *exec.Cmd) {
	err := cmd.Wait()
	p.code = cmd.ProcessState.ExitCode()
	switch {
	case p.code < 0: // LXC's program was killed itself, and the command with it or not
		p.code = 128 + int(unix.SIGKILL)
		p.Kill()
	case err != nil && !errors.As(err, new(*exec.ExitError)):
		p.err = err
	}
	for _, s := range []io.ReadCloser{p.Stdout, p.Stderr} {
		if out, ok := s.(*output); ok {
			out.commandExited()
		}
	}
	close(p.ended)
	p.command.Close()
}

// Wait waits for the command to exit and returns its exit code: 127 if the program does not exist, 126 if it cannot be
// executed, and 128 plus the signal number if it was killed. Unread output may remain.
func (p *Process) Wait() (code int, err error) {
	<-p.ended
	return p.code, p.err
}

// Resize changes the size of the terminal, if there is one.
func (p *Process) Resize(width, height int) error {
	if p.terminal == nil {
		return nil
	}
	return resize(p.terminal, width, height)
}

func resize(terminal *os.File, width, height int) error {
	return pidfd.WithFD(terminal, func(fd int) error { return inside.SetSize(fd, width, height) })
}

// Signal signals the command's own process, not its children. It succeeds if the process has exited.
func (p *Process) Signal(s syscall.Signal) error {
	err := p.command.Signal(s)
	if wait.IsClosed(p.ended) {
		return nil
	}
	return err
}

// Kill kills the command's own process and, with Command.OwnGroup, its process group. Its children on its terminal exit when that
// is closed.
func (p *Process) Kill() {
	if p.ownGroup && !p.command.Exited() { // afterwards the ID of the group may be reused
		_ = unix.Kill(-p.command.pid, unix.SIGKILL)
	}
	_ = p.Signal(unix.SIGKILL)
}

// socketPair creates a socket pair whose first end receives the sender's credentials.
func socketPair() (*net.UnixConn, *os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "socket"), os.NewFile(uintptr(pair[1]), "socket")
	defer ours.Close() // the connection has a copy
	if err := unix.SetsockoptInt(pair[0], unix.SOL_SOCKET, unix.SO_PASSCRED, 1); err != nil {
		theirs.Close()
		return nil, nil, err
	}
	conn, err := net.FileConn(ours)
	if err != nil {
		theirs.Close()
		return nil, nil, err
	}
	return conn.(*net.UnixConn), theirs, nil
}

// A program is an executable of the host that runs in containers, such as this one as the exec helper.
type program struct {
	path string
	mu   sync.Mutex
	copy *os.File
}

// open returns the executable. Root in a privileged container could overwrite it while it runs there, so such a
// container gets a sealed in-memory copy, which is created once.
func (p *program) open(privileged bool) (*os.File, error) {
	if !privileged {
		return os.Open(p.path)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.copy == nil {
		sealed, err := sealedCopy(p.path)
		if err != nil {
			return nil, fmt.Errorf("copy %s into memory: %w", p.path, err)
		}
		p.copy = sealed
	}
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", p.copy.Fd()))
}

func sealedCopy(path string) (*os.File, error) {
	from, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	fd, err := unix.MemfdCreate("incusd", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, err
	}
	to := os.NewFile(uintptr(fd), "incusd")
	defer to.Close() // a file that is open for writing cannot run
	if _, err := io.Copy(to, from); err != nil {
		return nil, err
	}
	if _, err := unix.FcntlInt(to.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_SEAL|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_WRITE); err != nil {
		return nil, err
	}
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", fd))
}
