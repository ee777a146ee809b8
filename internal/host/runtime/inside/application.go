package inside

import (
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ApplicationCommand is the argument with which this program runs StartApplication.
const ApplicationCommand = "start-application"

const (
	// InitFD is the minimal init. It follows ProgramFD and socketFD.
	InitFD = 5
	// InputFD is the read end of the pipe for the application's input, and OutputFD the write end of that for its output. The other
	// ends lie between them. LXC's monitor keeps all inherited files, so neither pipe ends while the container runs.
	InputFD, OutputFD = 6, 9
	// NameFilesFD is the first of the remaining files, which only the monitor needs.
	NameFilesFD = 10
	lastFD      = NameFilesFD + 2
	// InheritVariable tells LXC the highest file descriptor to pass on to init. For systemd, which defines it, it is a count.
	InheritVariable = "LISTEN_FDS"
)

// An Application is the daemon's message to StartApplication.
type Application struct {
	Command
	// Sysctls are set where the container may do so.
	Sysctls map[string]string
	// Pipes replaces the console with InputFD and OutputFD. TakeTerminal makes the console the controlling terminal.
	Pipes, TakeTerminal bool
	// Directories are created if they are missing. DockerFiles does the same for /.dockerenv and the link /etc/mtab.
	Directories []string
	DockerFiles bool
}

// StartApplication runs in a container, and replaces itself with the application. It returns an exit code only if that
// fails, or if the daemon has exited meanwhile.
func StartApplication() int {
	runtime.LockOSThread() // the parent-death signal belongs to the thread that executes the application
	for fd := ProgramFD; fd <= lastFD; fd++ {
		unix.CloseOnExec(fd)
	}
	// LXC's monitor has a copy of the socket, so only the end of a new pipe tells the daemon that execve has succeeded.
	var pipe [2]int
	var start Application
	err := unix.Pipe2(pipe[:], unix.O_CLOEXEC)
	if err == nil {
		err = unix.Sendmsg(socketFD, []byte{0}, unix.UnixRights(pipe[0]), nil, 0)
	}
	if err == nil {
		err = json.NewDecoder(os.NewFile(socketFD, "socket")).Decode(&start)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error: incusd has not sent the application's command:", err)
		return 1
	}
	code, cause := start.run()
	_, _ = unix.Write(pipe[1], []byte(cause))
	return code
}

// run returns only if the application cannot be executed.
func (s Application) run() (code int, cause string) {
	for name, value := range s.Sysctls {
		_ = os.WriteFile("/proc/sys/"+strings.ReplaceAll(name, ".", "/"), []byte(value), 0)
	}
	_ = os.Unsetenv(InheritVariable)
	_ = unix.Fchown(1, int(s.User), -1) // so that the application can open /dev/stdout
	if err := s.connectStreams(); err != nil {
		return 1, fmt.Sprintf("Cannot connect the standard streams: %v", err)
	}
	unix.Umask(0o022)
	s.createMissingFiles()
	dirErr := unix.Chdir(s.Dir) // as root, because the working directory may be the private home of another user
	err := s.setGroups()
	if err == nil {
		err = syscall.Setgid(int(s.Group))
	}
	if err == nil {
		err = syscall.Setuid(int(s.User))
	}
	if err != nil {
		return 1, fmt.Sprintf("The container's ID map lacks user %d, group %d or one of the groups %v (%v); raw.idmap can add IDs",
			s.User, s.Group, s.Groups, err)
	}
	if dirErr != nil { // a file system such as NFS may admit the user, but not root
		dirErr = unix.Chdir(s.Dir)
	}
	if dirErr != nil {
		return 1, fmt.Sprintf("Cannot enter the working directory %q: %v", s.Dir, dirErr)
	}
	if os.Getpid() == 1 { // the container must not outlive its monitor
		_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0)
	}
	code = s.execute()
	if code == 127 {
		return code, fmt.Sprintf("The entry point %q, or its interpreter, does not exist in the container", s.Args[0])
	}
	return code, fmt.Sprintf("The entry point %q cannot be executed by user %d", s.Args[0], s.User)
}

// createMissingFiles creates the files that images expect from the runtime. It ignores failures: a path may be on a read-only or
// full disk, and the application may not need it.
func (s Application) createMissingFiles() {
	_ = os.MkdirAll(s.Dir, 0o755)
	for _, dir := range s.Directories {
		_ = os.MkdirAll(dir, 0o755)
	}
	if s.DockerFiles {
		_ = os.Symlink("/proc/mounts", "/etc/mtab")
		_ = unix.Mknod("/.dockerenv", unix.S_IFREG|0o755, 0) // some programs choose their data directory by it
	}
}

// connectStreams sets up the standard streams, which LXC has connected to the console.
func (s Application) connectStreams() error {
	if s.TakeTerminal {
		_ = unix.IoctlSetInt(0, unix.TIOCSCTTY, 0) // the minimal init has done so for its child
	}
	if !s.Pipes {
		return nil
	}
	leaveTerminal()
	for stream, pipe := range []int{InputFD, OutputFD, OutputFD} {
		if err := unix.Dup3(pipe, stream, 0); err != nil {
			return err
		}
	}
	return nil
}

// leaveTerminal gives up the controlling terminal, if there is one. The kernel answers with a SIGHUP, which must not reach the
// application.
func leaveTerminal() {
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, unix.SIGHUP)
	if unix.IoctlSetInt(0, unix.TIOCNOTTY, 0) != nil {
		return
	}
	select {
	case <-hangup:
	case <-time.After(time.Second):
	}
}
