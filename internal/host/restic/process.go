package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
)

const (
	searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	// pollInterval bounds what restic can write between two checks of the free space.
	pollInterval = 20 * time.Millisecond
	// stopTimeout is how long restic gets to remove its lock.
	stopTimeout = 10 * time.Second
	// minRead is the number of bytes whose reading counts as progress. An idle restic reads a few as well.
	minRead = 32 << 10
	// busyShare is the inverse of the share of a CPU from which restic counts as computing. An idle restic uses far less.
	busyShare = 300
)

// A kind of command decides on the timeout and the priority.
type kind int

const (
	probe  kind = iota // short timeout, and no request is retried
	lookup             // short timeout
	bulk               // low priority
	upload             // bulk, with packs in temporary files
)

// A command is one run of restic.
type command struct {
	kind kind
	args []string
	// stdout gets the output. Without it, onLine may get each line. An error of either stops restic, and is returned.
	stdout io.Writer
	onLine func(line []byte) error
	// onWarning gets each message on the standard error that is not about a retry. Its error stops restic too.
	onWarning func(message string) error
	// descriptors become 4 and following.
	descriptors []*os.File
	// source is the working directory of a backup, and target the directory that a restore fills.
	source *Backup
	target string
	guard  *reserve.Guard
}

// A process is a running command.
type process struct {
	command
	client     *Client
	repository Repository
	program    string
	temp       string // relative to Config.Dir
	usesCache  bool
	cmd        *exec.Cmd
	output     *output
}

// run runs restic, and returns once it has exited and its mounts are gone.
func (c *Client) run(ctx context.Context, r Repository, cmd command) (err error) {
	if err := cmp.Or(ctx.Err(), CheckRepository(r)); err != nil {
		return err
	}
	p := &process{command: cmd, client: c, repository: r, output: newOutput(r, cmd)}
	if p.program, _, err = c.program(ctx); err != nil {
		return err
	}
	if p.temp, p.usesCache, err = c.workspace.acquire(); err != nil {
		return api.AsError(fmt.Errorf("create restic's directory: %w", err))
	}
	defer c.workspace.release(p.temp)
	if err := p.checkSpace(); err != nil {
		return err
	}

	exited, err := p.launch(ctx)
	if err != nil {
		return err
	}
	if reason := p.supervise(ctx, exited); reason != nil {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
		grace := stopTimeout
		if slices.Contains(p.args, "--no-lock") {
			grace /= 10
		}
		kill := time.AfterFunc(grace, func() { _ = p.cmd.Process.Kill() })
		defer kill.Stop()
		<-exited
		return reason
	}
	return p.output.result(p.cmd.ProcessState)
}

// launch starts restic from a thread that outlives it, since the end of that thread kills restic. It abandons a start that
// blocks, as it does on a network file system whose server is down.
func (p *process) launch(ctx context.Context) (<-chan struct{}, error) {
	started, abandoned, exited := make(chan error), make(chan struct{}), make(chan struct{})
	defer close(abandoned)
	go onOwnThread(func() {
		defer close(exited)
		leave, err := p.start()
		defer leave()
		select {
		case started <- err:
		case <-abandoned:
			if err == nil {
				_ = p.cmd.Process.Kill()
			}
		}
		if err == nil {
			_ = p.cmd.Wait()                                      // the output has recorded its own errors
			_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) // the shell of a stream
		}
	})
	select {
	case err := <-started:
		if err != nil {
			<-exited
			return nil, api.AsError(fmt.Errorf("start restic: %w", err))
		}
		return exited, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(p.timeout()):
		return nil, noProgress(p.repository, p.timeout())
	}
}

func (p *process) timeout() time.Duration {
	if p.kind < bulk {
		return p.client.config.Timeout / 10
	}
	return p.client.config.Timeout
}

// start starts restic from the calling thread, which it changes for good. leave is never nil.
func (p *process) start() (leave func(), err error) {
	paths, leave, err := p.confine()
	if err != nil {
		return leave, err
	}
	password, writer, err := os.Pipe()
	if err != nil {
		return leave, err
	}
	defer password.Close()
	_, err = writer.WriteString(p.repository.Password) // a pipe holds at least maxValue bytes
	if err := errors.Join(err, writer.Close()); err != nil {
		return leave, err
	}
	files := append([]*os.File{password}, p.descriptors...)
	if dir := p.pinRepository(paths.repository); dir != nil {
		defer dir.Close()
		paths.repository = fmt.Sprint("/proc/self/fd/", 3+len(files))
		files = append(files, dir)
	}
	p.cmd = &exec.Cmd{
		Path: paths.program, Args: p.arguments(paths), Env: p.environment(paths), Dir: paths.work,
		Stdout: p.output.stdout(), Stderr: p.output.stderr(), ExtraFiles: files,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL},
	}
	return leave, p.cmd.Start()
}

// pinRepository opens the directory of a local repository for a long command, which then uses it instead of the path. restic creates
// missing directories, so after an unmount or a rename it would write some of its files in the place of the repository. The result is
// nil for other commands and repositories, and after a failure, which restic reports better.
func (p *process) pinRepository(path string) *os.File {
	if p.kind < bulk || !filepath.IsAbs(path) {
		return nil
	}
	dir, _ := os.OpenFile(path, unix.O_PATH|unix.O_DIRECTORY, 0)
	return dir
}

func (p *process) arguments(paths paths) []string {
	args := []string{
		"restic", "--password-file=/proc/self/fd/3", fmt.Sprint("--stuck-request-timeout=", p.client.config.Timeout/2),
		"--option=s3.retries=1", // restic's own retries are visible, those of its S3 library are not
	}
	if address, ok := strings.CutPrefix(p.repository.URL, "sftp:"); ok {
		args = append(args, "--option=sftp.command="+p.client.sshCommand(address))
	}
	switch {
	case !p.usesCache:
		args = append(args, "--no-cache")
	case p.args[0] == "check": // it fills a new cache, which a kill would leave behind
		args = append(args, "--cache-dir="+filepath.Join(paths.workspace, p.temp))
	default:
		args = append(args, "--cache-dir="+filepath.Join(paths.workspace, "cache"), "--cleanup-cache")
	}
	if limit := p.repository.UploadLimit; limit > 0 {
		args = append(args, fmt.Sprint("--limit-upload=", min((limit-1)>>10+1, 1<<30)))
	}
	args = append(args, p.args...)
	if p.target != "" {
		args = append(args, "--target="+paths.target)
	}
	return args
}

// sshCommand returns the command that connects to a valid SFTP address. restic starts it in another process group, so setpriv
// has to make it die with restic.
func (c *Client) sshCommand(address string) string {
	parts := sftpURL.FindStringSubmatch(address)
	user, host, port := parts[1]+parts[4], strings.Trim(parts[2]+parts[5], "[]"), parts[3]
	words := append([]string{"setpriv --pdeathsig KILL ssh -oBatchMode=yes -oConnectTimeout=20"}, c.sshOptions...)
	if port != "" {
		words = append(words, "-p", port)
	}
	return strings.Join(append(words, "-s", user+host, "sftp"), " ")
}

func (p *process) environment(paths paths) []string {
	env := []string{
		searchPath, "TZ=UTC", "TMPDIR=" + filepath.Join(paths.workspace, p.temp), "RESTIC_REPOSITORY=" + paths.repository,
		"RESTIC_PROGRESS_FPS=1", "GOMEMLIMIT=1GiB",
		fmt.Sprint("GOMAXPROCS=", min(runtime.NumCPU(), 4)), // restic has buffers for each CPU
	}
	for name, value := range p.repository.Env {
		env = append(env, name+"="+value)
	}
	return env
}

func (p *process) checkSpace() error {
	if p.usesCache || p.kind == upload {
		return p.client.workspace.checkSpace(p.usesCache)
	}
	return nil
}

// supervise waits for restic to exit, or returns the reason to stop it.
func (p *process) supervise(ctx context.Context, exited <-chan struct{}) error {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	if p.guard != nil { // a restore writes one blob to many files at the speed of memory
		ticker.Reset(pollInterval / 4)
	}
	var lastRead, lastWritten int64
	var lastCPU time.Duration
	started := time.Now()
	for {
		select {
		case <-exited:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-p.output.failed:
			return p.output.failure()
		case <-ticker.C:
		}
		read, written := transferred(p.cmd.Process.Pid)
		if read-lastRead >= minRead {
			lastRead = read
			p.output.progressed()
		}
		// Deriving the key from the password shows no other progress, and takes long on a slow or busy host.
		if p.kind < bulk && time.Since(started) < p.client.config.Timeout {
			if used := cpuTime(p.cmd.Process.Pid); used-lastCPU >= p.timeout()/busyShare {
				lastCPU = used
				p.output.progressed()
			}
		}
		if err := cmp.Or(p.output.overdue(p.timeout()), p.checkSpace(), p.spend(max(written-lastWritten, 0))); err != nil {
			return err
		}
		lastWritten = max(written, lastWritten)
	}
}

// spend tells the guard of bytes that restic has written, so the guard demands room for as many again. restic is suspended
// meanwhile, because the guard may flush the disk.
func (p *process) spend(n int64) error {
	if p.guard == nil {
		return nil
	}
	start := time.Now()
	_ = p.cmd.Process.Signal(syscall.SIGSTOP)
	err := cmp.Or(p.guard.Spend(n), p.guard.Check(0))
	_ = p.cmd.Process.Signal(syscall.SIGCONT)
	if time.Since(start) > time.Second {
		p.output.progressed() // the delay was not restic's
	}
	return err
}

// transferred returns the bytes that a process has passed through read and write calls, which excludes the holes of files.
func transferred(pid int) (read, written int64) {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	_, _ = fmt.Sscanf(string(data), "rchar: %d\nwchar: %d", &read, &written) // zero after the exit
	return read, written
}

// cpuTime returns the CPU time that all threads of a process have used; zero after its exit.
func cpuTime(pid int) time.Duration {
	const schedulerClock = 2 // CPUCLOCK_SCHED; the clock's ID is that of clock_getcpuclockid(3)
	var used unix.Timespec
	_ = unix.ClockGettime(int32(^pid<<3|schedulerClock), &used)
	return time.Duration(used.Nano())
}
