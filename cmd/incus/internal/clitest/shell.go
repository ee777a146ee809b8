// Package clitest runs incus command lines in-process against a fake daemon, and holds the fixtures and golden files
// that the tests of several packages share.
//
// It imports every command, so tests that use it are external tests (package x_test).
package clitest

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/root"
	"incusd/cmd/incus/internal/conf"
)

// A Shell runs command lines against a fake daemon.
type Shell struct {
	*clienttest.Server
	Env      map[string]string
	System   *cli.System
	Stdout   bytes.Buffer
	Stderr   bytes.Buffer
	ExitCode int
}

// NewShell returns a shell whose fake daemon has no routes yet.
func NewShell(t *testing.T) *Shell {
	t.Helper()
	s := &Shell{Server: clienttest.New(t), Env: map[string]string{}}
	s.Env["INCUS_DIR"] = s.Dir
	s.Env["INCUS_GLOBAL_CONF"] = filepath.Join(s.Dir, "global") // isolate the test from the host's configuration
	s.System = &cli.System{
		Stdout: &s.Stdout, Stderr: &s.Stderr,
		Getenv:       func(name string) string { return s.Env[name] },
		Location:     time.UTC,
		LocalAddress: func() string { return "192.0.2.7" },
		LocalClient:  func(opts client.Options) *client.Client { return client.Unix(s.Socket(), opts) },
		FindMember: func(context.Context, *api.ClusterMemberJoinToken) (string, *x509.Certificate, error) {
			t.Error("looked for a member")
			return "", nil, api.NoMemberReachable
		},
		NotifySignals: func() (<-chan os.Signal, func()) { return nil, func() {} },
		RunEditor: func(context.Context, []byte) ([]byte, error) {
			t.Error("opened an editor")
			return nil, context.Canceled
		},
	}
	return s
}

// UseTerminal makes stdout and stderr a terminal of that width.
func (s *Shell) UseTerminal(width int) {
	s.System.StdoutIsTerminal, s.System.StderrIsTerminal = true, true
	s.System.TerminalSize = func() (int, int) { return width, 24 }
}

// Run executes one command line with stdin and returns whether it succeeded.
func (s *Shell) Run(stdin string, args ...string) bool {
	s.Stdout.Reset()
	s.Stderr.Reset()
	s.System.Stdin = strings.NewReader(stdin)
	s.ExitCode = root.Run(context.Background(), s.System, args)
	return s.ExitCode == 0
}

// MustRun runs a command line that must succeed with empty stderr, and returns its stdout.
func (s *Shell) MustRun(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	if !s.Run(stdin, args...) || s.Stderr.Len() > 0 {
		t.Fatalf("incus %s: exit code %d, stderr:\n%s", strings.Join(args, " "), s.ExitCode, &s.Stderr)
	}
	return s.Stdout.String()
}

// MustFail runs a command line that must exit with code 1 and print exactly stderr.
func (s *Shell) MustFail(t *testing.T, stderr, stdin string, args ...string) {
	t.Helper()
	if s.Run(stdin, args...) || s.ExitCode != 1 {
		t.Errorf("incus %s: exit code %d, stdout:\n%s", strings.Join(args, " "), s.ExitCode, &s.Stdout)
	}
	if diff := cmp.Diff(stderr, s.Stderr.String()); diff != "" {
		t.Errorf("incus %s: -want +got on stderr:\n%s", strings.Join(args, " "), diff)
	}
}

// WantRequests checks that the daemon has received exactly these requests, in this order.
func (s *Shell) WantRequests(t *testing.T, want ...string) {
	t.Helper()
	if diff := cmp.Diff(append([]string{}, want...), s.Lines()); diff != "" {
		t.Errorf("-want +got of the requests:\n%s", diff)
	}
}

// WantNoWrites checks that the daemon has received only GET requests.
func (s *Shell) WantNoWrites(t *testing.T) {
	t.Helper()
	for _, line := range s.Lines() {
		if !strings.HasPrefix(line, "GET ") {
			t.Errorf("the daemon was asked to %s", line)
		}
	}
}

// Body returns the body of the last request with that line.
func (s *Shell) Body(t *testing.T, line string) string {
	t.Helper()
	requests := s.Requests()
	for i := len(requests) - 1; i >= 0; i-- {
		if requests[i].Line == line {
			return requests[i].Body
		}
	}
	t.Fatalf("no request %s in %q", line, s.Lines())
	return ""
}

// SentPut returns the decoded body of the last PUT /1.0/cluster.
func (s *Shell) SentPut(t *testing.T) api.ClusterPut {
	t.Helper()
	var put api.ClusterPut
	if err := json.Unmarshal([]byte(s.Body(t, "PUT /1.0/cluster")), &put); err != nil {
		t.Fatal(err)
	}
	return put
}

// CreateClientCert creates the client certificate.
func (s *Shell) CreateClientCert(t *testing.T) {
	t.Helper()
	if _, err := conf.CreateClientCert(conf.Dirs{User: s.Env["INCUS_CONF"]}, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// ConfigFile returns the content of a file in the configuration directory, or "".
func (s *Shell) ConfigFile(name string) string {
	data, _ := os.ReadFile(filepath.Join(s.Env["INCUS_CONF"], name))
	return string(data)
}

// WantWidth checks that no line of an ASCII text is wider than a terminal.
func WantWidth(t *testing.T, text string, width int) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		if len(line) > width {
			t.Fatalf("a line has %d columns, more than %d:\n%s", len(line), width, text)
		}
	}
}

// WantCompletions checks the words that a shell gets for the end of a command line, followed by cobra's directive: ":0" for local
// files, ":4" for no files, and ":6" for neither files nor a space.
func (s *Shell) WantCompletions(t *testing.T, line, want string) {
	t.Helper()
	s.Run("", strings.Split("__complete "+line, " ")...)
	if got := strings.Join(strings.Fields(s.Stdout.String()), " "); got != want {
		t.Errorf("completion of %q: got %q, want %q", line, got, want)
	}
}
