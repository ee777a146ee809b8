package compression

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// A Program is an external program, with the Debian package that has it.
type Program struct{ Name, Package string }

// Check fails with api.DriverUnavailable if the program is not installed.
func (p Program) Check() error {
	if _, err := exec.LookPath(p.Name); err != nil {
		return api.Errorf(api.DriverUnavailable, "The program %q is needed for this archive, and is not installed", p.Name).
			WithHint("install it on this server; Debian has it in the package %s", p.Package)
	}
	return nil
}

// Output starts the program and returns its output, whose Read fails at the end if the program has failed. Its Close must be
// called.
func (p Program) Output(ctx context.Context, stdin io.Reader, args ...string) (io.ReadCloser, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	o := &output{cmd: exec.CommandContext(ctx, p.Name, args...), cancel: cancel}
	o.cmd.Stdin, o.cmd.Stderr = stdin, &o.stderr
	var err error
	if o.stdout, err = o.cmd.StdoutPipe(); err == nil {
		err = o.cmd.Start()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return o, nil
}

type output struct {
	cmd    *exec.Cmd
	cancel context.CancelFunc
	stdout io.Reader
	stderr bounded.Messages
	// end is what Read returns after the program has exited.
	end error
}

func (o *output) Read(b []byte) (int, error) {
	if o.end != nil {
		return 0, o.end
	}
	n, err := o.stdout.Read(b)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	o.end = io.EOF
	if failure := o.cmd.Wait(); failure != nil {
		o.end = fmt.Errorf("%s: %w: %.500s", o.cmd.Args[0], failure, strings.TrimSpace(o.stderr.String()))
	}
	return n, o.end
}

// Close kills the program, unless it has exited.
func (o *output) Close() error {
	o.cancel()
	if o.end == nil {
		o.end = io.ErrClosedPipe
		_ = o.cmd.Wait() // it was killed
	}
	return nil
}

// input starts the program and returns its input, whose Close waits until it has written everything to w.
func (p Program) input(ctx context.Context, w io.Writer, args ...string) (io.WriteCloser, error) {
	stdin, in := io.Pipe()
	stdout, err := p.Output(ctx, stdin, args...)
	if err != nil {
		return nil, err
	}
	exited := make(chan error, 1)
	go func() {
		_, err := io.Copy(w, stdout)
		stdin.CloseWithError(err) // a pending write would block forever
		exited <- errors.Join(err, stdout.Close())
	}()
	return input{in, exited}, nil
}

type input struct {
	*io.PipeWriter
	exited chan error
}

func (in input) Close() error {
	in.PipeWriter.Close()
	return <-in.exited
}
