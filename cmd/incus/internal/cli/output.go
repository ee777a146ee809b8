package cli

import (
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/table"
)

// Infof prints a confirmation to stdout, unless --quiet is set.
func (a *App) Infof(format string, args ...any) {
	if !a.Quiet {
		fmt.Fprintf(a.Stdout, format+"\n", args...)
	}
}

// ReportSuccess prints a confirmation like Infof if err is nil, and returns err.
func (a *App) ReportSuccess(err error, format string, args ...any) error {
	if err == nil {
		a.Infof(format, args...)
	}
	return err
}

// PrintYAML prints the result of a client call as YAML, or returns the call's error.
func (a *App) PrintYAML(object any, err error) error {
	if err != nil {
		return err
	}
	return table.WriteYAML(a.Stdout, object)
}

// TerminalWidth returns the width of the terminal on stdout. It returns 0 for a pipe, a file, or a terminal without a size.
func (a *App) TerminalWidth() int {
	if !a.StdoutIsTerminal {
		return 0
	}
	width, _ := a.TerminalSize()
	return width
}

// Warnf prints a warning to stderr, in place of the status line if there is one.
func (a *App) Warnf(format string, args ...any) {
	a.statusMu.Lock()
	defer a.statusMu.Unlock()
	a.setStatus("")
	fmt.Fprintf(a.Stderr, "Warning: "+format+"\n", args...)
}

// warnUnsupported prints a server warning, at most once per command.
func (a *App) warnUnsupported(text string) {
	if _, repeated := a.warned.LoadOrStore(text, true); !repeated {
		a.Warnf("%s", text)
	}
}

// ExpectStale suppresses the warning about stale responses, for a command that polls a member through its restart.
func (a *App) ExpectStale() { a.staleOnce.Do(func() {}) }

// warnStale warns, at most once per command, that the output may be stale.
func (a *App) warnStale(s client.Stale) {
	a.staleOnce.Do(func() {
		a.stale = &s
		cause := "this response may be stale"
		switch s.Reason {
		case api.NoQuorum:
			cause = "this cluster has no quorum"
		case api.MemberBehind:
			cause = "this member is behind the cluster"
		case api.DiskFull:
			cause = "this member is behind the cluster, because its disk is full"
		case api.MemberRemoved:
			cause = "this server was removed from the cluster"
		case api.MemberFenced:
			cause = "this member was fenced by a cluster recovery"
		case api.MemberCopied:
			cause = "this server is a clone of a member that is running elsewhere"
		}
		since := ""
		if !s.Since.IsZero() {
			since = ", since " + a.FormatTime(s.Since)
		}
		a.Warnf("%s (%s); showing this member's last known state (index %d%s)", cause, string(s.Reason), s.Index, since)
		if s.Voters > 0 {
			a.Warnf("%s", quorumAdvice(s))
		}
	})
}

// quorumAdvice names the voters needed to regain quorum, and the next step.
func quorumAdvice(s client.Stale) string {
	present := s.Voters - len(s.Missing)
	const elected = "a leader election is in progress, or the leader cannot reach this member; if this persists, run: incus cluster doctor"
	switch {
	case len(s.Missing) == 0:
		return fmt.Sprintf("all %d voters answer; %s", s.Voters, elected)
	case present > s.Voters/2:
		return fmt.Sprintf("%d of %d voters answer (missing: %s); %s", present, s.Voters, strings.Join(s.Missing, ", "), elected)
	}
	answer, needed := "answer", "are"
	if present == 1 {
		answer = "answers"
	}
	if s.Voters == 1 {
		needed = "is"
	}
	return fmt.Sprintf("%d of %d voters %s, %d %s needed; start the missing voters: %s. To find the cause: incus cluster doctor",
		present, s.Voters, answer, s.Voters/2+1, needed, strings.Join(s.Missing, ", "))
}

// FormatTime formats t in the local time zone. The zero time becomes "".
func (a *App) FormatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.In(a.Location).Format(DateFormat)
}

// Noticef prints a status message to stderr, unless --quiet is set.
func (a *App) Noticef(format string, args ...any) {
	if !a.Quiet {
		fmt.Fprintf(a.Stderr, format+"\n", args...)
	}
}

// YesNo formats a boolean for a table cell.
func YesNo(b bool) string {
	if b {
		return "YES"
	}
	return "NO"
}
