package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"incusd/api"
)

// PrintError prints why the command has failed and, if that is known, what to do next.
func (a *App) PrintError(err error) {
	if errors.Is(err, context.Canceled) {
		err = errors.New("interrupted")
	}
	fmt.Fprintf(a.Stderr, "Error: %s\n", sanitize(err.Error()))
	var multi interface{ Problems() []api.Error }
	if errors.As(err, &multi) {
		for _, p := range multi.Problems() {
			a.PrintProblem(&p)
		}
	}
	var e *api.Error
	if !errors.As(err, &e) {
		return
	}
	if a.verbose {
		fmt.Fprintf(a.Stderr, "Reason: %s\n", string(e.Reason))
	}
	if e.Hint != "" && !a.OmitHints {
		fmt.Fprintf(a.Stderr, "Hint: %s\n", e.Hint)
	}
}

func (a *App) PrintProblem(p *api.Error) {
	fmt.Fprintf(a.Stderr, " - %s\n", p.Message)
	if hint := p.NextStep(); hint != "" {
		fmt.Fprintf(a.Stderr, "   Hint: %s\n", hint)
	}
}

// Errorf returns an error with the next step of its reason. So a refusal by this process is explained as well as one
// by a server.
func Errorf(reason api.Reason, format string, args ...any) *api.Error {
	return WithDefaultHint(api.Errorf(reason, format, args...))
}

// WithDefaultHint adds the next step of its reason to a refusal of our own packages.
func WithDefaultHint(err error) *api.Error {
	e := api.AsError(err)
	return e.WithHint("%s", e.NextStep())
}

// sanitize replaces what could control the terminal, because a text may have names of files from an instance in it.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// A ExitError ends the command with an exit code and without a message. Another program, or the output, has given the
// reason already.
type ExitError struct{ Code int }

func (e ExitError) Error() string { return "the reason was said" }

// NotFoundf returns the error for something that is not in a list. If the list may be out of date, the error says that
// the member does not know whether it exists.
func (a *App) NotFoundf(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	if a.stale != nil {
		return Errorf(a.stale.Reason, "%v: this member does not know whether it exists (%s)", a.stale.Reason, text)
	}
	return errors.New(text)
}
