package bounded

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
)

// Limits of what is kept of a program's output, in bytes.
const (
	// MaxOutput holds a listing of several hundred thousand volumes or firewall rules.
	MaxOutput   = 64 << 20
	MaxMessages = 1 << 20
)

// ErrTooLong is the error of a Buffer that is full.
var ErrTooLong = errors.New("too much output")

// Run runs a program, and returns its standard output and the start of its error output. Beyond MaxOutput, it closes the
// program's pipe, and fails with ErrTooLong: a truncated listing must not pass for a complete one.
func Run(cmd *exec.Cmd) (output []byte, messages string, err error) {
	stdout, stderr := &Buffer{Limit: MaxOutput}, new(Messages)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	err = cmd.Run()
	if stdout.Exceeded {
		return nil, "", fmt.Errorf("%w: %s has printed more than %d MiB", ErrTooLong, filepath.Base(cmd.Path), MaxOutput>>20)
	}
	return stdout.Bytes, stderr.String(), err
}

// A Buffer collects at most Limit bytes. A write beyond that fails with ErrTooLong, as do all later ones.
type Buffer struct {
	Limit    int
	Bytes    []byte
	Exceeded bool
}

func (b *Buffer) Write(p []byte) (int, error) {
	if b.Exceeded || len(b.Bytes)+len(p) > b.Limit {
		b.Exceeded = true
		return 0, ErrTooLong
	}
	b.Bytes = append(b.Bytes, p...)
	return len(p), nil
}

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
