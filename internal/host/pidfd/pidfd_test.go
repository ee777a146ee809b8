package pidfd

import (
	"context"
	"errors"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func startSleep(t *testing.T) (*exec.Cmd, *Handle) {
	t.Helper()
	cmd := exec.Command("sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	h, err := Open(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Close)
	return cmd, h
}

func TestWaitSeesTheExitAfterAnEarlierTimeout(t *testing.T) {
	cmd, h := startSleep(t)
	short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := h.Wait(short); !errors.Is(err, context.DeadlineExceeded) || h.Exited() {
		t.Fatalf("while the process runs: %v, exited: %v", err, h.Exited())
	}
	if err := h.Signal(unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := h.Wait(t.Context()); err != nil || !h.Exited() {
		t.Fatalf("after the kill: %v, exited: %v", err, h.Exited())
	}
	if err := cmd.Wait(); !errors.As(err, new(*exec.ExitError)) {
		t.Errorf("the parent does not get the exit status: %v", err)
	}
	if err := h.Signal(unix.SIGKILL); err != nil {
		t.Errorf("a signal after the exit: %v", err)
	}
	if _, err := Open(cmd.Process.Pid); !errors.Is(err, unix.ESRCH) {
		t.Errorf("open after the exit: %v", err)
	}
}

func TestCloseIsNoExitForWait(t *testing.T) {
	_, h := startSleep(t)
	done := make(chan error)
	go func() { done <- h.Wait(t.Context()) }()
	h.Close()
	if err := <-done; err == nil {
		t.Error("Wait has reported the exit of a running process")
	}
	if err := h.Signal(unix.SIGKILL); err == nil {
		t.Error("a closed handle has sent a signal")
	}
}
