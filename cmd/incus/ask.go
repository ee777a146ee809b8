package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

// A prompter asks the user questions. Each answer is one line.
type prompter struct {
	in       *bufio.Reader
	out, err io.Writer
	// hidden calls ask, and then reads a line from the terminal without showing it. It is nil if there is no
	// terminal.
	hidden func(ask func()) (string, error)
}

// prompter reads answers from stdin. After the first question nothing else may read from stdin, except between two
// questions.
func (a *app) prompter() *prompter {
	return newPrompter(a.stdin, a.stdout, a.stderr, a.hidden)
}

// newPrompter returns a prompter that writes questions to out and validation errors to errOut. readPassword reads a
// line with echo disabled; if it is nil, secrets are read from in.
func newPrompter(in io.Reader, out, errOut io.Writer, readPassword func(ask func()) (string, error)) *prompter {
	return &prompter{in: bufio.NewReader(in), out: out, err: errOut, hidden: readPassword}
}

// line asks question and returns the answer without white space around it. If the input ends, it fails, because
// nobody can answer.
func (p *prompter) line(ctx context.Context, question string) (string, error) {
	return p.read(ctx, question, func() (string, error) {
		text, err := p.in.ReadString('\n')
		return strings.TrimSpace(text), err
	})
}

// secret is line for an answer that must not be shown.
func (p *prompter) secret(ctx context.Context, question string) (string, error) {
	if p.hidden == nil {
		return p.line(ctx, question)
	}
	text, err := p.read(ctx, "", func() (string, error) {
		return p.hidden(func() { fmt.Fprint(p.out, question) })
	})
	fmt.Fprintln(p.out) // the newline after the answer was not shown either
	return text, err
}

func (p *prompter) read(ctx context.Context, question string, get func() (string, error)) (string, error) {
	fmt.Fprint(p.out, question)
	type answer struct {
		text string
		err  error
	}
	answers := make(chan answer, 1)
	// A read from a terminal cannot be interrupted, and Ctrl-C must not wait for it. The goroutine that remains ends
	// with the process.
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
			return "", fmt.Errorf("the input ended before the answer to %q", lines[len(lines)-1])
		}
		return a.text, a.err
	case <-ctx.Done():
		fmt.Fprintln(p.out)
		return "", ctx.Err()
	}
}

// An unanswered error does not come from the answer, so asking again would not help.
type unanswered struct{ cause error }

func (u unanswered) Error() string { return u.cause.Error() }

func (u unanswered) Unwrap() error { return u.cause }

// text asks until check accepts the answer. An empty answer means fallback. If check returns an unanswered error,
// text fails with it.
func (p *prompter) text(ctx context.Context, question, fallback string, check func(string) error) (string, error) {
	for {
		text, err := p.line(ctx, question)
		if err != nil {
			return "", err
		}
		if text == "" {
			text = fallback
		}
		err = check(text)
		var end unanswered
		switch {
		case err == nil:
			return text, nil
		case errors.As(err, &end):
			return "", end.cause
		}
		p.invalid(err)
	}
}

// yesNo asks until the answer is yes or no. An empty answer means fallback.
func (p *prompter) yesNo(ctx context.Context, question string, fallback bool) (bool, error) {
	for {
		text, err := p.line(ctx, question)
		if err != nil {
			return false, err
		}
		if yes, ok := parseYesNo(text, fallback); ok {
			return yes, nil
		}
		p.invalid(nil)
	}
}

// invalid says that the answer cannot be used. why is printed first if it is not nil.
func (p *prompter) invalid(why error) {
	if why != nil {
		fmt.Fprintf(p.err, "%v\n", why)
	}
	fmt.Fprintln(p.err, "Invalid input, try again.")
}

func parseYesNo(text string, fallback bool) (yes, ok bool) {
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
