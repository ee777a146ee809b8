package bounded

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// Limits of what is kept of a program's output, in bytes.
const (
	// MaxOutput holds a listing of several hundred thousand volumes or firewall rules.
	MaxOutput   = 64 << 20
	MaxMessages = 1 << 20

	ordinaryOutput = 2 << 20
	minPart        = 4 << 10
)

const (
	// largeOutputTimeout is shorter than the timeouts of the tools, so that the error names the cause.
	largeOutputTimeout = 15 * time.Second
	// drainTimeout limits the wait for a child of the program that keeps its output open.
	drainTimeout = 30 * time.Second
)

// ErrTooLong is the error of a Buffer that is full, and of a Run whose large output has waited for largeOutputTimeout.
var ErrTooLong = errors.New("too much output")

// largeOutput admits the one Run of the process that collects more than ordinaryOutput.
var largeOutput = make(chan struct{}, 1)

// Run runs a program, and returns its standard output and the start of its error output. If the output finds no room, Run kills the
// program, and fails with ErrTooLong: a truncated listing must not pass for a complete one. cmd must have a context.
func Run(cmd *exec.Cmd) (output []byte, messages string, err error) {
	stdout, stderr := &programOutput{buffer: Buffer{Limit: MaxOutput}, cmd: cmd}, new(Messages)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	cmd.WaitDelay = cmp.Or(cmd.WaitDelay, drainTimeout)
	err = cmd.Run()
	if stdout.isLarge {
		defer func() { <-largeOutput }()
	}
	if stdout.refusal != "" {
		return nil, "", fmt.Errorf("%w: %s has printed more than %s", ErrTooLong, filepath.Base(cmd.Path), stdout.refusal)
	}
	return stdout.buffer.Bytes(), stderr.String(), err
}

type programOutput struct {
	buffer  Buffer
	cmd     *exec.Cmd
	isLarge bool
	// refusal names the limit that the output has exceeded.
	refusal string
}

func (o *programOutput) Write(p []byte) (int, error) {
	if !o.isLarge && o.buffer.size+len(p) > ordinaryOutput {
		select {
		case largeOutput <- struct{}{}:
			o.isLarge = true
		case <-time.After(largeOutputTimeout):
			return o.refuse(fmt.Sprintf("%d MiB while the large output of another tool was being read", ordinaryOutput>>20))
		}
	}
	if _, err := o.buffer.Write(p); err != nil {
		return o.refuse(fmt.Sprintf("%d MiB", MaxOutput>>20))
	}
	return len(p), nil
}

func (o *programOutput) refuse(limit string) (int, error) {
	o.refusal = limit
	_ = o.cmd.Cancel() // the program may have exited
	return 0, ErrTooLong
}

// A Buffer collects at most Limit bytes. A write beyond that fails with ErrTooLong, as do all later ones.
type Buffer struct {
	Limit    int
	Exceeded bool
	parts    [][]byte // a single slice would leave several times its size as garbage while it grows
	size     int
}

func (b *Buffer) Write(p []byte) (int, error) {
	if b.Exceeded || b.size+len(p) > b.Limit {
		b.Exceeded = true
		return 0, ErrTooLong
	}
	if len(b.parts) == 0 || len(b.parts[len(b.parts)-1]) >= minPart {
		b.parts = append(b.parts, nil)
	}
	last := &b.parts[len(b.parts)-1]
	*last = append(*last, p...)
	b.size += len(p)
	return len(p), nil
}

// Bytes returns a copy of the content.
func (b *Buffer) Bytes() []byte { return slices.Concat(b.parts...) }

// Messages keeps the first MaxMessages bytes of a program's error output. Its writes never fail, so the program continues.
type Messages struct{ text []byte }

func (m *Messages) Write(p []byte) (int, error) {
	m.text = append(m.text, p[:min(len(p), MaxMessages-len(m.text))]...)
	return len(p), nil
}

func (m *Messages) String() string { return string(m.text) }

// A Tail keeps the last Limit bytes of a program's output.
type Tail struct {
	Limit int
	text  []byte
}

func (t *Tail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-t.Limit):]
	return len(p), nil
}

func (t *Tail) String() string { return string(t.text) }
