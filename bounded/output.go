package bounded

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
)

// Limits of what is kept of a program's output, in bytes.
const (
	// MaxOutput holds a listing of several hundred thousand volumes or firewall rules.
	MaxOutput   = 64 << 20
	MaxMessages = 1 << 20

	ordinaryOutput = 2 << 20
	minPart        = 4 << 10
)

// ErrTooLong is the error of a Buffer that is full.
var ErrTooLong = errors.New("too much output")

// largeOutput is held by the one Run of the process that collects more than ordinaryOutput.
var largeOutput sync.Mutex

// Run runs a program, and returns its standard output and the start of its error output. Beyond MaxOutput, it kills the
// program, and fails with ErrTooLong: a truncated listing must not pass for a complete one. cmd must have a context.
func Run(cmd *exec.Cmd) (output []byte, messages string, err error) {
	stdout, stderr := &programOutput{buffer: Buffer{Limit: MaxOutput}, cmd: cmd}, new(Messages)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	err = cmd.Run()
	if stdout.isLarge {
		defer largeOutput.Unlock()
	}
	if stdout.buffer.Exceeded {
		return nil, "", fmt.Errorf("%w: %s has printed more than %d MiB", ErrTooLong, filepath.Base(cmd.Path), MaxOutput>>20)
	}
	return stdout.buffer.Bytes(), stderr.String(), err
}

type programOutput struct {
	buffer  Buffer
	cmd     *exec.Cmd
	isLarge bool
}

func (o *programOutput) Write(p []byte) (int, error) {
	if !o.isLarge && o.buffer.size+len(p) > ordinaryOutput {
		largeOutput.Lock() // the context of its holder limits the wait
		o.isLarge = true
	}
	n, err := o.buffer.Write(p)
	if err != nil {
		_ = o.cmd.Cancel() // the program may have exited
	}
	return n, err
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
