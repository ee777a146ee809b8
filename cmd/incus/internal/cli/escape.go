package cli

import (
	"io"

	"incusd/cmd/incus/internal/table"
)

// Names, descriptions, logs and errors are chosen by other users and by instances. So App.Stderr, and App.Stdout on a terminal,
// replace the characters that would control a terminal. A command that relays a stream writes to the verbatim streams instead.

// An escapingWriter writes text with table.Printable applied.
type escapingWriter struct{ to io.Writer }

func (w escapingWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.to, table.Printable(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// EscapeStdout makes Stdout replace control characters even if it is no terminal. It is for output that only people read, who
// may do so through a pager.
func (a *App) EscapeStdout() { a.Stdout = escapingWriter{a.output} }

// VerbatimStdout returns Stdout without the replacement of control characters.
func (a *App) VerbatimStdout() io.Writer { return a.output }

// VerbatimStderr returns Stderr without the replacement of control characters.
func (a *App) VerbatimStderr() io.Writer { return a.stderr }
