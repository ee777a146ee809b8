package runtime

import (
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	"incusd/api"
)

// A container that counted as stopped could be started twice, or lose its root volume while it runs.
func TestContainerIsNotTakenForStoppedWithoutFileDescriptors(t *testing.T) {
	r := New(t.TempDir(), slog.New(slog.DiscardHandler))
	monitor := exec.Command("/bin/sh", "-c", "echo; read line")
	monitor.Args[0] = "[lxc monitor] " + lxcPath + " " + r.lxcName("c")
	stdin, inErr := monitor.StdinPipe()
	stdout, outErr := monitor.StdoutPipe()
	if err := errors.Join(inErr, outErr, monitor.Start()); err != nil {
		t.Fatal(err)
	}
	defer func() { stdin.Close(); _ = monitor.Wait() }()
	_, err := stdout.Read(make([]byte, 1))
	pid := []byte(strconv.Itoa(monitor.Process.Pid))
	var limit syscall.Rlimit
	err = errors.Join(err, os.MkdirAll(r.path("c"), 0o700), os.WriteFile(r.path("c", "monitor.pid"), pid, 0o600),
		syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	lowestFree, dupErr := syscall.Dup(2)
	if err := errors.Join(err, dupErr, syscall.Close(lowestFree)); err != nil {
		t.Fatal(err)
	}

	// One descriptor suffices to open the process, but not to read its title too.
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: uint64(lowestFree) + 1, Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	state, stateErr := r.State("c")
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if stateErr == nil && state.Status == api.Stopped {
		t.Error("the container counts as stopped")
	}
}
