package storage

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/shared/bounded"
)

// stallTimeout limits the time for which a tool may refuse to take more of its input, or to exit after the end of it.
const stallTimeout = 10 * time.Minute

// streamFrom copies the output of a tool to w.
func streamFrom(ctx context.Context, w io.Writer, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	cmd := command(ctx, name, args...)
	var stderr bounded.Messages
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe() // with cmd.Stdout, WaitDelay would cut a slow writer off
	if err != nil {
		return err
	}
	if pipe, ok := out.(syscall.Conn); ok {
		enlargePipe(pipe)
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if _, err := io.CopyBuffer(w, struct{ io.Reader }{out}, make([]byte, pipeSize)); err != nil { // hiding WriteTo, which has a small buffer
		cancel()
		_ = cmd.Wait() // it was killed
		return err
	}
	if err := cmd.Wait(); err != nil {
		return toolError(ctx, name, stderr.String(), err)
	}
	return nil
}

// pipeSize lets a tool read ahead while its output is being sent.
const pipeSize = 1 << 20

func enlargePipe(pipe syscall.Conn) {
	if raw, err := pipe.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, pipeSize) }) // the default size works too
	}
}

// streamInto runs a tool with the input that write produces.
func streamInto(ctx context.Context, write func(io.Writer) error, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	cmd := command(ctx, name, args...)
	var stderr bounded.Messages
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	writeErr := write(watchedWriter{in, cancel})
	in.Close()
	defer time.AfterFunc(stallTimeout, cancel).Stop()
	if err := cmd.Wait(); err != nil && (writeErr == nil || errors.Is(writeErr, syscall.EPIPE)) {
		return toolError(ctx, name, stderr.String(), err)
	}
	return writeErr
}

// A watchedWriter calls stalled if a write takes longer than stallTimeout.
type watchedWriter struct {
	w       io.Writer
	stalled func()
}

func (w watchedWriter) Write(p []byte) (int, error) {
	defer time.AfterFunc(stallTimeout, w.stalled).Stop()
	return w.w.Write(p)
}
