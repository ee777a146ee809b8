package instances

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// Exec runs commands in the containers of this member, and opens their consoles.
type Exec struct{ *host }

// Command returns the command that a request asks for. It fails if the instance does not run.
func (e Exec) Command(view *state.View, i *state.Instance, post api.InstanceExecPost) (runtime.Command, error) {
	var none runtime.Command
	if len(post.Command) == 0 || post.Command[0] == "" {
		return none, api.Errorf(api.BadRequest, "Command is empty")
	}
	if err := e.checkRunning(i); err != nil {
		return none, err
	}
	environment := map[string]string{
		"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8",
	}
	if post.User == 0 {
		environment["HOME"], environment["USER"] = "/root", "root"
	}
	config, _ := view.Expand(i)
	given := spec.Environment(config)
	maps.Copy(given, post.Environment)
	var defaults map[string]string
	if i.IsApplication() { // the runtime puts the image's variables between the two
		defaults, environment = environment, map[string]string{}
	}
	maps.Copy(environment, given)
	_, hasPath := given["PATH"]
	return runtime.Command{
		Args: post.Command, Environment: environment, ExtendPath: !hasPath, User: post.User, Group: post.Group, Dir: post.Cwd,
		Terminal: post.Interactive && post.WaitForWS, Width: post.Width, Height: post.Height, Defaults: defaults,
	}, nil
}

// Start starts a command in an instance. It waits while a copy or a replication round has the container frozen.
func (e Exec) Start(ctx context.Context, i *state.Instance, c runtime.Command) (*runtime.Process, error) {
	now, entered, err := e.awaitThaw(ctx, i)
	if err != nil {
		return nil, err
	}
	defer entered()
	if err := requireRunning(i, now); err != nil {
		return nil, err
	}
	return e.cfg.Runtime.Exec(ctx, i.ID, c)
}

// Signal sends a signal, by its name or number, to the program or the init of an instance. It waits as Start does.
func (e Exec) Signal(ctx context.Context, i *state.Instance, name string) error {
	signal := runtime.ParseSignal(name)
	if signal == 0 {
		return api.Errorf(api.BadRequest, "Unknown signal %q", name).WithHint("use a name such as HUP or SIGUSR1, or a number from 1 to 64")
	}
	now, done, err := e.awaitThaw(ctx, i)
	if err != nil {
		return err
	}
	defer done()
	if err := requireRunning(i, now); err != nil {
		return err
	}
	return e.cfg.Runtime.Signal(i.ID, signal)
}

// dialTimeout bounds the handshake of a connection from a container.
const dialTimeout = 10 * time.Second

// Dial opens a TCP connection from inside a running instance; see runtime.Runtime.Dial. It waits as Start does.
func (e Exec) Dial(ctx context.Context, i *state.Instance, to netip.AddrPort) (net.Conn, error) {
	now, done, err := e.awaitThaw(ctx, i)
	if err != nil {
		return nil, err
	}
	done() // a slow handshake must not delay the next freeze
	if err := requireRunning(i, now); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := e.cfg.Runtime.Dial(ctx, i.ID, to)
	if err != nil {
		return nil, api.Errorf(api.BadRequest, "Cannot connect from instance %q: %v", i.Name, err).
			WithHint("check that a service listens on %s, and that the instance can reach that address", to)
	}
	return conn, nil
}

// checkRunning refuses an instance that is stopped or paused.
func (e Exec) checkRunning(i *state.Instance) error {
	now, err := e.cfg.Runtime.State(i.ID)
	if err != nil {
		return err
	}
	return requireRunning(i, now)
}

// requireRunning is checkRunning for a known state. A container that is frozen only for a copy counts as running.
func requireRunning(i *state.Instance, now runtime.State) error {
	switch {
	case now.FrozenByDaemon:
	case now.Status == api.Frozen:
		return errFrozen(i)
	case now.Status != api.Running:
		return api.Errorf(api.BadRequest, "Instance is not running").WithHint("incus start %s", commandTarget(i))
	}
	return nil
}

func errFrozen(i *state.Instance) error {
	return api.Errorf(api.BadRequest, "Instance is frozen").WithHint("incus resume %s", commandTarget(i))
}

// Console opens the console of a running instance; see runtime.Console.
func (e Exec) Console(i *state.Instance) (runtime.Terminal, error) {
	if err := e.checkRunning(i); err != nil {
		return nil, err
	}
	return e.cfg.Runtime.Console(i.ID)
}

// maxCommandOutput is how many bytes from the end of its output the error of RunCommand has.
const maxCommandOutput = 300

// RunCommand runs a shell command as root in an instance of this member, and fails unless its exit code is 0. It does nothing if
// the container is stopped or paused. The shell is killed when ctx ends, which must have a deadline.
func (s *Service) RunCommand(ctx context.Context, id, shellCommand string) error {
	view, i, err := s.findOwned(ctx, id)
	if err != nil {
		return err
	}
	command, err := s.Exec.Command(view, i, api.InstanceExecPost{Command: []string{"/bin/sh", "-c", shellCommand}})
	if errors.Is(err, api.BadRequest) { // it does not run
		return nil
	} else if err != nil {
		return err
	}
	stderr := bounded.Tail{Limit: maxCommandOutput}
	code, err := s.Exec.run(ctx, i, command, io.Discard, &stderr)
	if err != nil || code == 0 {
		return err
	}
	return api.Errorf(api.BadRequest, "The command in instance %q exited with code %d: %+q", i.Name, code, strings.TrimSpace(stderr.String())).
		WithHint("try it with incus exec %s", commandTarget(i))
}

// run runs a command without input, and returns its exit code. The command is killed when ctx ends.
func (e Exec) run(ctx context.Context, i *state.Instance, command runtime.Command, stdout, stderr io.Writer) (code int, err error) {
	p, err := e.Start(ctx, i, command)
	if err != nil {
		return 0, err
	}
	p.Stdin.Close()
	closeOutput := func() {
		p.Stdout.Close()
		p.Stderr.Close()
	}
	defer closeOutput()
	defer context.AfterFunc(ctx, p.Kill)()
	defer context.AfterFunc(ctx, closeOutput)() // its children may keep writing
	var readers sync.WaitGroup
	readers.Go(func() { _, _ = io.Copy(stdout, p.Stdout) })
	readers.Go(func() { _, _ = io.Copy(stderr, p.Stderr) })
	code, err = p.Wait()
	readers.Wait()
	return code, errors.Join(context.Cause(ctx), err)
}
