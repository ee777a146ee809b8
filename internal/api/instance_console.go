package api

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"strconv"
	"sync"
	"syscall"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/host/runtime"
	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// consoles tracks the console operation of each instance, by instance ID. A console has one client at a time, since the
// input of two would interleave.
type consoles struct {
	mu  sync.Mutex
	ops map[string]*operations.Op
}

// begin starts a console operation. With force, it replaces the current one.
func (s *consoles) begin(id string, force bool, start func() (*operations.Op, error)) (*operations.Op, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.ops, func(_ string, op *operations.Op) bool { return wait.IsClosed(op.Done()) })
	former := s.ops[id]
	if former != nil && !force {
		return nil, api.Errorf(api.Conflict, "This console is already connected. Force is required to take it over.").WithHint("incus console --force")
	}
	op, err := start()
	if err != nil {
		return nil, err
	}
	if former != nil {
		_ = former.Cancel() // it fails if that operation has just ended
	}
	collect.Put(&s.ops, id, op)
	return op, nil
}

// has reports whether op is the current operation of a console.
func (s *consoles) has(id string, op *operations.Op) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ops[id] == op
}

// takenOver is the cause with which a replaced console operation is cancelled.
type takenOver struct{ cancelled error }

func (takenOver) Error() string { return "Another client has taken over the console" }

func (t takenOver) Unwrap() []error {
	return []error{api.Errorf(api.Conflict, "%s", t.Error()).WithHint("to reattach: incus console --force"), t.cancelled}
}

// consolePost attaches a client to the console of an instance: POST /1.0/instances/NAME/console.
func (s *Server) consolePost(c *call, _ *raftstore.View, i *state.Instance, post api.InstanceConsolePost) (reply, error) {
	switch cmp.Or(post.Type, "console") {
	case "console":
	case api.ConsoleTypeLog:
		return s.consoleFollow(c, i, post.Tail)
	case "vga":
		return reply{}, api.Errorf(api.BadRequest, "VGA console is only supported by virtual machines")
	default:
		return reply{}, api.Errorf(api.BadRequest, "Unknown console type %q", post.Type)
	}
	console, err := s.cfg.Instances.Exec.Console(i)
	if err != nil {
		return reply{}, err
	}
	_ = console.Resize(post.Width, post.Height) // without a size, or with an impossible one, it stays as it is
	streams, secrets := s.sockets.offer(c.caller.identity(), streamControl, streamStdin)
	leave := func() { s.sockets.withdraw(streams); console.Close() }
	op, err := s.consoles.begin(i.ID, post.Force, func() (*operations.Op, error) {
		about := map[string][]string{"instances": {i.URL()}}
		return s.cfg.Operations.RunConnected(i.Project, "Showing console", about, map[string]any{"fds": secrets}, func(ctx context.Context, op *operations.Op) error {
			defer leave()
			ctx, distrust := s.whileTrusted(ctx, &c.caller)
			defer distrust()
			err := streamConsole(ctx, streams, console)
			switch {
			case !errors.Is(err, context.Canceled):
			case !s.consoles.has(i.ID, op):
				return takenOver{err}
			case s.cfg.Daemon.Stopping():
				return api.Errorf(api.ShuttingDown, "Incus is shutting down")
			}
			return cmp.Or(lostAccess(ctx), err)
		})
	})
	if err != nil {
		leave()
		return reply{}, err
	}
	s.emitInstanceEvent(c, i, "console", map[string]any{"type": "console"})
	return accepted(op.API()), nil
}

// consoleFollow streams the console log to any number of clients.
func (s *Server) consoleFollow(c *call, i *state.Instance, tail *int) (reply, error) {
	lines := -1
	if tail != nil {
		lines = *tail
	}
	log, err := s.cfg.Instances.Logs.FollowConsoleLog(i, lines)
	if err != nil {
		return reply{}, err
	}
	streams, secrets := s.sockets.offer(c.caller.identity(), streamControl, streamStdin)
	leave := func() { s.sockets.withdraw(streams); log.Close() }
	follow := func(ctx context.Context, _ *operations.Op) error {
		defer leave()
		ctx, distrust := s.whileTrusted(ctx, &c.caller)
		defer distrust()
		return streamConsole(ctx, streams, outputOnly{log})
	}
	about := map[string][]string{"instances": {i.URL()}}
	op, err := s.cfg.Operations.RunConnected(i.Project, "Showing console", about, map[string]any{"fds": secrets}, follow)
	if err != nil {
		leave()
		return reply{}, err
	}
	s.emitInstanceEvent(c, i, "console-retrieved", nil)
	return accepted(op.API()), nil
}

// outputOnly is a terminal that discards its input.
type outputOnly struct{ io.ReadCloser }

func (outputOnly) Write(p []byte) (int, error) { return len(p), nil }
func (outputOnly) Resize(int, int) error       { return nil }

// streamConsole copies data between a console and its client until either side closes.
func streamConsole(ctx context.Context, streams map[string]*socket, console runtime.Terminal) error {
	conns, err := connected(ctx, streams)
	if err != nil {
		return cmp.Or(ctx.Err(), err) // somebody else may have taken the console over
	}
	defer context.AfterFunc(ctx, func() { console.Close() })()
	talking, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, stream := range streams {
		go stream.keepAlive(talking)
	}
	user := &consoleControl{Terminal: console, gone: make(chan struct{})}
	go handleControl(talking, streams[streamControl], user)
	left, said := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(left)
		copyInput(talking, conns[streamStdin], console, true)
	}()
	go func() {
		defer close(said)
		_ = sendOutput(talking, conns[streamStdin], console)
	}()
	select {
	case <-said:
	case <-left:
	case <-user.gone:
		_ = conns[streamStdin].Write(talking, websocket.MessageText, nil) // it fails if the client has gone for good
	}
	streams[streamControl].close()
	awaitClosed(talking, left, closeTimeout) // what was typed before is still on its way
	console.Close()
	<-said
	return ctx.Err()
}

// A consoleControl is the control target of a console. A disconnecting client does not signal the processes on it.
type consoleControl struct {
	runtime.Terminal
	gone chan struct{} // closed by Kill, which is called once
}

func (*consoleControl) Signal(syscall.Signal) error { return nil }
func (u *consoleControl) Kill()                     { close(u.gone) }

// consoleGet returns the console log of an instance: GET /1.0/instances/NAME/console.
func (s *Server) consoleGet(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	tail := cmp.Or(c.query.Get("tail"), "-1")
	lines, err := strconv.Atoi(tail)
	if err != nil {
		return reply{}, api.Errorf(api.BadRequest, "Invalid tail %q", tail).WithHint("use a number of lines")
	}
	text, err := s.cfg.Instances.Logs.ConsoleLog(i)
	if err != nil {
		return reply{}, err
	}
	s.emitInstanceEvent(c, i, "console-retrieved", nil)
	return s.textAttachment(c, "console.log", inMemory(consolelog.Tail(text, lines))), nil
}

// consoleDelete clears the console log: DELETE /1.0/instances/NAME/console.
func (s *Server) consoleDelete(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	if err := s.cfg.Instances.Logs.ClearConsoleLog(i); err != nil {
		return reply{}, err
	}
	s.emitInstanceEvent(c, i, "console-reset", nil)
	return empty, nil
}
