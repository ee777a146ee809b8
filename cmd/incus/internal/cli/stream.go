package cli

import (
	"errors"
	"io"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"incusd/api"
)

// StdStream is the file name for stdin or stdout.
const StdStream = "-"

// IsStream reports whether path refers to stream, which is stdin or stdout: either as "-" or by another name of the
// same open file, such as /dev/stdout.
func IsStream(path string, stream any) bool {
	if path == StdStream {
		return true
	}
	f, isFile := stream.(*os.File)
	if !isFile {
		return false
	}
	opened, err := f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(opened, named)
}

// maxFileSize limits the bytes read into memory, because a device may be endless.
const maxFileSize = 64 << 20

// ReadFile reads a file named on the command line, or stdin.
func (a *App) ReadFile(path string) ([]byte, error) { return a.ReadFileLimit(path, maxFileSize) }

// ReadFileLimit is ReadFile with a limit in bytes. It stops reading at the limit and fails with api.TooLarge.
func (a *App) ReadFileLimit(path string, limit int) ([]byte, error) {
	var in = a.Stdin
	if !IsStream(path, a.Stdin) {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		in = file
	}
	data, err := io.ReadAll(io.LimitReader(in, int64(limit)+1))
	if len(data) > limit {
		return nil, api.Errorf(api.TooLarge, "%s has more than %d bytes", path, limit)
	}
	return data, err
}

// RequirePipedStdin fails if stdin is a terminal. what names the expected input.
func (a *App) RequirePipedStdin(what string) error {
	if !a.StdinIsTerminal {
		return nil
	}
	return api.Errorf(api.BadRequest, "Stdin is a terminal, not a %s", what).WithHint("name a file, or pipe the %s into the command", what)
}

// A trackingWriter records the first write error, so that a command whose output was lost fails.
type trackingWriter struct {
	io.Writer
	err error
}

func (o *trackingWriter) Write(p []byte) (int, error) {
	n, err := o.Writer.Write(p)
	if err != nil && o.err == nil {
		o.err = err
	}
	return n, err
}

// exitError returns the error for a command that succeeded but could not write all of its output.
func (o *trackingWriter) exitError() error {
	var errno unix.Errno
	if !errors.As(o.err, &errno) {
		return o.err
	}
	reason := api.BadRequest
	if IsDiskFull(errno) {
		reason = api.DiskFull
	}
	return api.Errorf(reason, "The output could not be written: %v", errno).
		WithHint("the command itself was executed: check its effect before you repeat it")
}

// IsDiskFull reports whether errno means that a disk or quota is full.
func IsDiskFull(errno unix.Errno) bool { return errno == unix.ENOSPC || errno == unix.EDQUOT }

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, isFile := w.(*os.File)
	return isFile && term.IsTerminal(int(f.Fd()))
}

// RawStdout returns the stream behind Stdout, without write error tracking. A child process inherits it, and a caller
// can test whether it is a terminal or a particular file.
func (a *App) RawStdout() io.Writer { return a.output.Writer }

// RunProgram runs a program on the streams of this command. Its exit code becomes an ExitError.
func (a *App) RunProgram(run *exec.Cmd) error {
	run.Stdin, run.Stdout, run.Stderr = a.Stdin, a.RawStdout(), a.stderr
	err := run.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return ExitError{Code: exit.ExitCode()}
	}
	return err
}
