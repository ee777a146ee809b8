package api

import (
	"cmp"
	"context"
	"io"
	"maps"
	"strconv"
	"syscall"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// The protocol's names for the streams of a command.
const (
	streamControl = "control"
	streamStdin   = "0" // with a terminal, it has both directions
	streamStdout  = "1"
	streamStderr  = "2"
)

// controlLimit is the maximum size of a control message, in bytes.
const controlLimit = 32 << 10

// execPost runs a command in an instance: POST /1.0/instances/NAME/exec.
func (s *Server) execPost(c *call, view *raftstore.View, i *state.Instance, post api.InstanceExecPost) (reply, error) {
	switch {
	case post.RecordOutput && post.WaitForWS:
		return reply{}, api.Errorf(api.BadRequest, `Cannot use "record-output" in combination with "wait-for-websocket"`)
	case post.RecordOutput && post.Interactive:
		return reply{}, api.Errorf(api.BadRequest, `Cannot use "interactive" in combination with "record-output"`)
	}
	command, err := s.cfg.Instances.Exec.Command(view.View, i, post)
	if err != nil {
		return reply{}, err
	}
	start := func(ctx context.Context) (*runtime.Process, error) {
		p, err := s.cfg.Instances.Exec.Start(ctx, i, command)
		if err == nil {
			s.emitInstanceEvent(c, i, "exec", map[string]any{"command": command.Args})
		}
		return p, err
	}
	if !post.WaitForWS {
		run := func(ctx context.Context, op *operations.Op) error {
			if post.RecordOutput {
				return s.runRecorded(ctx, op, i, start)
			}
			return runDetached(ctx, op, start, io.Discard, io.Discard, map[string]any{})
		}
		return begun(s.cfg.Operations.RunSession(i.Project, "Executing command", instanceResources([]*state.Instance{i}), false, run))
	}
	names := []string{streamControl, streamStdin}
	if !post.Interactive {
		names = append(names, streamStdout, streamStderr)
	}
	offered, secrets := s.sockets.offer(c.caller.identity(), names...)
	metadata := map[string]any{"fds": secrets, "command": command.Args, "environment": command.Environment, "interactive": post.Interactive}
	op, err := s.cfg.Operations.RunConnected(i.Project, "Executing command", map[string][]string{"instances": {i.URL()}}, metadata, func(ctx context.Context, op *operations.Op) error {
		defer s.sockets.withdraw(offered)
		ctx, distrust := s.whileTrusted(ctx, &c.caller)
		defer distrust()
		err := streamExec(ctx, op, offered, start, metadata)
		if ctx.Err() != nil && s.cfg.Daemon.Stopping() { // the daemon has killed the command, or truncated its output
			return api.Errorf(api.ShuttingDown, "Incus is shutting down")
		}
		return cmp.Or(lostAccess(ctx), err)
	})
	if err != nil {
		s.sockets.withdraw(offered)
		return reply{}, err
	}
	return accepted(op.API()), nil
}

// runDetached runs a command without WebSockets, and writes its output to stdout and stderr.
func runDetached(ctx context.Context, op *operations.Op, start func(context.Context) (*runtime.Process, error), stdout, stderr io.Writer, metadata map[string]any) error {
	p, err := start(ctx)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, p.Kill)()
	p.Stdin.Close()
	said := make(chan error, 2)
	go func() { said <- record(stdout, p.Stdout) }()
	go func() { said <- record(stderr, p.Stderr) }()
	err = waitExit(op, p, metadata)
	return cmp.Or(err, <-said, <-said)
}

// waitExit waits for a command to exit, and records its exit code.
func waitExit(op *operations.Op, p *runtime.Process, metadata map[string]any) error {
	code, err := p.Wait()
	if err != nil {
		code = -1
	}
	op.SetMetadata(with(metadata, "return", code))
	switch {
	case err != nil:
		return err
	case code == 127:
		return api.Errorf(api.NotFound, "Command not found")
	case code == 126:
		return api.Errorf(api.BadRequest, "Command not executable")
	}
	return nil
}

func with(metadata map[string]any, key string, value any) map[string]any {
	out := maps.Clone(metadata)
	out[key] = value
	return out
}

// streamExec runs a command once its WebSockets are connected, and copies data between them and the command.
func streamExec(ctx context.Context, op *operations.Op, streams map[string]*socket, start func(context.Context) (*runtime.Process, error), metadata map[string]any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, err := connected(ctx, streams)
	if err != nil {
		return err
	}
	p, err := start(ctx)
	if err != nil {
		op.SetMetadata(with(metadata, "return", -1))
		return err
	}
	defer p.Stdin.Close()
	defer context.AfterFunc(ctx, p.Kill)()
	for _, stream := range streams {
		go stream.keepAlive(ctx)
	}
	go handleControl(ctx, streams[streamControl], p)

	stdin, terminal := conns[streamStdin], p.Stderr == nil
	left := make(chan struct{}) // the client has closed stdin
	go func() {
		defer close(left)
		copyInput(ctx, stdin, p.Stdin, terminal)
	}()
	outputs := map[*websocket.Conn]io.ReadCloser{stdin: p.Stdout}
	if !terminal {
		outputs = map[*websocket.Conn]io.ReadCloser{conns[streamStdout]: p.Stdout, conns[streamStderr]: p.Stderr}
	}
	said := make(chan struct{}, len(outputs))
	for conn, out := range outputs {
		if !terminal {
			_ = conn.CloseRead(ctx) // answers pings
		}
		go func() {
			defer func() { out.Close(); said <- struct{}{} }()
			if !sendOutput(ctx, conn, out) {
				p.Kill() // nobody listens any more
			}
		}()
	}
	err = waitExit(op, p, metadata)
	streams[streamControl].close()
	for range outputs {
		<-said
	}
	if terminal {
		awaitClosed(ctx, left, closeTimeout)
	}
	return err
}

// sendOutput sends a command's output, then an empty text message as EOF. It reports whether that succeeded.
func sendOutput(ctx context.Context, conn *websocket.Conn, out io.Reader) bool {
	buffer := make([]byte, controlLimit)
	for {
		n, err := out.Read(buffer)
		if n > 0 && conn.Write(ctx, websocket.MessageBinary, buffer[:n]) != nil {
			return false
		}
		if err != nil {
			return conn.Write(ctx, websocket.MessageText, nil) == nil
		}
	}
}

// copyInput copies the client's input to a command. An empty text message is EOF, but a terminal stays open until the
// client disconnects.
func copyInput(ctx context.Context, conn *websocket.Conn, to io.WriteCloser, terminal bool) {
	for {
		kind, data, err := conn.Reader(ctx)
		if err != nil {
			if !terminal {
				to.Close()
			}
			return
		}
		n, err := io.Copy(to, data)
		if kind == websocket.MessageText && n == 0 && !terminal {
			to.Close()
		}
		if err != nil { // the command does not listen any more, and the client may not know that yet
			_, _ = io.Copy(io.Discard, data)
		}
	}
}

// controlTarget is the recipient of control messages: a command or a console.
type controlTarget interface {
	Resize(width, height int) error
	Signal(s syscall.Signal) error
	Kill()
}

// handleControl applies the client's control messages. If the client disconnects before the command has exited, the
// command is killed.
func handleControl(ctx context.Context, control *socket, p controlTarget) {
	var conn *websocket.Conn
	select {
	case <-control.there:
		conn = control.conn
	case <-ctx.Done():
		return
	}
	conn.SetReadLimit(controlLimit)
	for {
		_, data, err := conn.Read(ctx)
		if err != nil {
			p.Kill()
			return
		}
		var message api.InstanceExecControl
		if bounded.Unmarshal(data, &message, bounded.Small) != nil {
			continue
		}
		switch message.Command {
		case "window-resize":
			width, errWidth := strconv.Atoi(message.Args["width"])
			height, errHeight := strconv.Atoi(message.Args["height"])
			if cmp.Or(errWidth, errHeight) == nil {
				_ = p.Resize(width, height)
			}
		case "signal":
			_ = p.Signal(syscall.Signal(message.Signal))
		}
	}
}
