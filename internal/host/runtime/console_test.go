package runtime

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

// withConsole starts a container with a shell on its console.
func withConsole(t *testing.T, boot string) (*Runtime, Spec) {
	t.Helper()
	r, s := newContainer(t)
	inittab := "::sysinit:/bin/sh -c '" + boot + "'\nconsole::respawn:-/bin/sh\n"
	must(t, os.WriteFile(filepath.Join(s.Root, "etc/inittab"), []byte(inittab), 0o644))
	start(t, r, s)
	return r, s
}

// A watched console collects what it shows.
type watched struct {
	*Console
	mu    sync.Mutex
	shown strings.Builder
	end   chan error
}

func watch(t *testing.T, r *Runtime, s Spec) *watched {
	t.Helper()
	c, err := r.Console(s.Name)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	w := &watched{Console: c.(*Console), end: make(chan error, 1)}
	go func() {
		_, err := io.Copy(w, c)
		w.end <- err
	}()
	return w
}

func (w *watched) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.shown.Write(b)
}

func (w *watched) typeLine(t *testing.T, text string) {
	t.Helper()
	_, err := w.Console.Write([]byte(text + "\n"))
	must(t, err)
}

func (w *watched) awaitText(t *testing.T, text string) {
	t.Helper()
	await(t, text, func() string {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.shown.String()
	})
}

// await waits until read returns something that has text in it.
func await(t *testing.T, text string, read func() string) {
	t.Helper()
	if poll.Until(time.Minute, poll.True(func() bool { return strings.Contains(read(), text) })) != nil {
		t.Fatalf("%q is not there, but %.2000q", text, read())
	}
}

func TestSeveralUseTheConsoleUntilTheContainerEnds(t *testing.T) {
	r, s := withConsole(t, "echo it begins")
	await(t, "it begins", func() string { b, _ := r.ConsoleLog(s.Name); return string(b) })
	one, other := watch(t, r, s), watch(t, r, s)
	one.typeLine(t, "echo $((6*7))")
	one.awaitText(t, "42")
	other.awaitText(t, "42")
	must(t, one.Resize(91, 27))
	other.typeLine(t, "stty size")
	one.awaitText(t, "27 91")
	must(t, one.Close())
	if err := <-one.end; !errors.Is(err, os.ErrClosed) {
		t.Errorf("one that was left ends with %v", err)
	}
	other.typeLine(t, "echo la''st; kill -9 -1; reboot -f")
	if err := <-other.end; err != nil {
		t.Errorf("the end of the container is %v", err)
	}
	other.awaitText(t, "last")
	if _, err := r.Wait(soon(t), s.Name); err != nil {
		t.Fatal(err)
	}
	if b, _ := r.ConsoleLog(s.Name); !strings.Contains(string(b), "last") {
		t.Errorf("the log of a stopped container is %q", b)
	}
	must(t, r.ClearConsoleLog(s.Name))
	if err := r.ClearConsoleLog(s.Name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a log that is not there is cleared with %v", err)
	}
}

// LXC's own console blocks the container's monitor when its client does not read.
func TestConsoleThatNobodyReadsHoldsNothingUp(t *testing.T) {
	r, s := withConsole(t, "true")
	idle, err := r.Console(s.Name)
	must(t, err)
	defer idle.Close()
	busy := watch(t, r, s)
	busy.typeLine(t, "stty -echo; dd if=/dev/zero bs=1000 count=5000 | cat; echo do''ne")
	busy.awaitText(t, "done")
	if b, err := r.ConsoleLog(s.Name); err != nil || len(b) > 2_100_000 || !strings.Contains(string(b), "done") {
		t.Errorf("the log has %d bytes, %v", len(b), err)
	}
	must(t, r.ClearConsoleLog(s.Name))
	busy.typeLine(t, "echo af''ter")
	busy.awaitText(t, "after")
	if b, _ := r.ConsoleLog(s.Name); len(b) > 1000 {
		t.Errorf("the cleared log has %d bytes", len(b))
	}
	status(t, r, s, api.Running)
	must(t, stop(soon(t), r, s.Name))
}

func TestConsoleThatDoesNotListenIsLeft(t *testing.T) {
	r, s := withConsole(t, "true")
	c := watch(t, r, s)
	c.typeLine(t, "stty raw -echo; echo de''af; sleep 1000")
	c.awaitText(t, "deaf")
	typed := make(chan error, 1)
	go func() {
		_, err := c.Console.Write(make([]byte, 1<<20))
		typed <- err
	}()
	await(t, "full", func() string {
		conn, err := c.terminal.SyscallConn()
		must(t, err)
		ready := 0
		must(t, conn.Control(func(fd uintptr) { ready, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0) }))
		if err != nil || ready > 0 {
			return "room"
		}
		return "full"
	})
	must(t, c.Close())
	if err := <-typed; err == nil {
		t.Error("all was typed")
	}
}
