// Package prompt asks questions and reads one-line answers. A canceled context interrupts a pending read.
package prompt

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

// ErrInputEnded is the cause of a question's failure at the end of the input.
var ErrInputEnded = errors.New("the input ended")

// A Prompter asks the user questions. Each answer is one line.
type Prompter struct {
	in          *bufio.Reader
	Out, ErrOut io.Writer
	// readPassword calls ask and reads a line with echo disabled. It is nil without a terminal.
	readPassword func(ask func()) (string, error)
}

// New returns a prompter that writes questions to out and validation errors to errOut. readPassword reads a
// line with echo disabled; if it is nil, secrets are read from in.
func New(in io.Reader, out, errOut io.Writer, readPassword func(ask func()) (string, error)) *Prompter {
	return &Prompter{in: bufio.NewReader(in), Out: out, ErrOut: errOut, readPassword: readPassword}
}

// Line asks question and returns the trimmed answer. It fails at the end of the input.
func (p *Prompter) Line(ctx context.Context, question string) (string, error) {
	return p.read(ctx, question, func() (string, error) {
		text, err := p.in.ReadString('\n')
		return strings.TrimSpace(text), err
	})
}

// Secret is Line with echo disabled.
func (p *Prompter) Secret(ctx context.Context, question string) (string, error) {
	if p.readPassword == nil {
		return p.Line(ctx, question)
	}
	text, err := p.read(ctx, "", func() (string, error) {
		return p.readPassword(func() { fmt.Fprint(p.Out, question) })
	})
	fmt.Fprintln(p.Out) // the user's newline was not echoed
	return text, err
}

func (p *Prompter) read(ctx context.Context, question string, get func() (string, error)) (string, error) {
	fmt.Fprint(p.Out, question)
	type answer struct {
		text string
		err  error
	}
	answers := make(chan answer, 1)
	// A terminal read cannot be interrupted, and Ctrl-C must not wait for it. The goroutine may remain blocked until
	// the process exits.
	go func() {
		text, err := get()
		answers <- answer{text, err}
	}()
	select {
	case a := <-answers:
		switch {
		case errors.Is(a.err, io.EOF) && a.text != "": // the last line has no newline
			return a.text, nil
		case errors.Is(a.err, io.EOF):
			lines := strings.Split(strings.TrimSpace(question), "\n")
			return "", fmt.Errorf("%w before the answer to %q", ErrInputEnded, lines[len(lines)-1])
		}
		return a.text, a.err
	case <-ctx.Done():
		fmt.Fprintln(p.Out)
		return "", ctx.Err()
	}
}

// An AbortError is a validation failure not caused by the answer, so asking again would not help.
type AbortError struct{ Err error }

func (u AbortError) Error() string { return u.Err.Error() }

func (u AbortError) Unwrap() error { return u.Err }

// Text asks until check accepts the answer. An empty answer selects fallback. If check returns an AbortError, Text
// returns the wrapped error.
func (p *Prompter) Text(ctx context.Context, question, fallback string, check func(string) error) (string, error) {
	for {
		text, err := p.Line(ctx, question)
		if err != nil {
			return "", err
		}
		if text == "" {
			text = fallback
		}
		err = check(text)
		var abort AbortError
		switch {
		case err == nil:
			return text, nil
		case errors.As(err, &abort):
			return "", abort.Err
		}
		p.PrintInvalid(err)
	}
}

// YesNo asks until the answer is yes or no. An empty answer selects fallback.
func (p *Prompter) YesNo(ctx context.Context, question string, fallback bool) (bool, error) {
	for {
		text, err := p.Line(ctx, question)
		if err != nil {
			return false, err
		}
		if yes, ok := ParseYesNo(text, fallback); ok {
			return yes, nil
		}
		p.PrintInvalid(nil)
	}
}

// PrintInvalid reports an invalid answer, preceded by cause if it is not nil.
func (p *Prompter) PrintInvalid(cause error) {
	if cause != nil {
		fmt.Fprintf(p.ErrOut, "%v\n", cause)
	}
	fmt.Fprintln(p.ErrOut, "Invalid input, try again.")
}

// ParseYesNo parses a yes or no answer. An empty answer selects fallback; ok is false for anything else.
func ParseYesNo(text string, fallback bool) (yes, ok bool) {
	switch strings.ToLower(text) {
	case "":
		return fallback, true
	case "yes", "y":
		return true, true
	case "no", "n":
		return false, true
	default:
		return false, false
	}
}
