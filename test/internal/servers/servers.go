// Package servers runs the built daemons on loopback addresses. It is for tests only.
package servers

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/internal/testenv/loopback"
	"incusd/internal/testenv/poll"
	"incusd/test/internal/incusd"
)

const (
	// waitTimeout is how long a condition may take to come true.
	waitTimeout  = 90 * time.Second
	startTimeout = 30 * time.Second
)

// A Server is a daemon with a state directory of its own.
type Server struct {
	T       *testing.T
	Name    string
	Dir     string // INCUS_DIR
	Address string
	Bin     string // the folder of the programs that it runs
	// Daemon is the process that was started last, or nil.
	Daemon *incusd.Process
}

// New makes state directories and addresses for n servers, m1 and so on, that run the programs
// of bin. They are killed when the test ends.
func New(t *testing.T, bin string, n int) []*Server {
	t.Helper()
	// The path is short, because that of a unix socket may have 107 bytes.
	dir, err := os.MkdirTemp("/tmp", "incus-servers")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o711); err != nil { // as /var/lib: the DHCP server has no rights of root
		t.Fatal(err)
	}
	var all []*Server
	for i := range n {
		address, err := loopback.Take()
		if err != nil {
			t.Fatal(err)
		}
		s := &Server{T: t, Name: fmt.Sprintf("m%d", i+1), Address: address, Bin: bin}
		s.Dir = filepath.Join(dir, s.Name)
		t.Cleanup(s.end)
		all = append(all, s)
	}
	return all
}

// killDNSMasq kills the dnsmasq processes that have outlived the daemon.
func (s *Server) killDNSMasq() {
	names, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, name := range names {
		args, _ := os.ReadFile(name)
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(name)))
		if err == nil && bytes.Contains(args, []byte("\x00--dhcp-leasefile="+s.Dir+"/")) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
	}
}

// end kills the daemon and its dnsmasq, and shows its log if the test has failed.
func (s *Server) end() {
	if s.Daemon != nil {
		s.Daemon.Kill()
	}
	s.killDNSMasq()
	if s.T.Failed() {
		s.T.Log(incusd.LogTail(incusd.LogFile(s.Dir)))
	}
}

// Start runs the daemon until Stop, and waits until it is ready.
func (s *Server) Start() {
	s.T.Helper()
	s.Spawn(exec.Command(filepath.Join(s.Bin, "incusd")))
	if err := s.Daemon.AwaitReady(startTimeout); err != nil {
		s.T.Fatal(err)
	}
}

// Spawn runs cmd as the server's daemon, and does not wait for it.
func (s *Server) Spawn(cmd *exec.Cmd) {
	s.T.Helper()
	cmd.Env = s.Env()
	var err error
	if s.Daemon, err = incusd.Start(s.Dir, cmd, (*exec.Cmd).Start); err != nil {
		s.T.Fatal(err)
	}
}

// Env returns the environment of the server's programs.
func (s *Server) Env() []string {
	return append(os.Environ(), "INCUS_DIR="+s.Dir, "INCUS_CONF="+s.Dir+".conf")
}

// Signal sends the daemon a signal.
func (s *Server) Signal(signal syscall.Signal) {
	_ = s.Daemon.Signal(signal) // it may have ended by itself
}

// Stop ends the daemon by a signal, and waits until it has ended.
func (s *Server) Stop(signal syscall.Signal) {
	s.T.Helper()
	if err := s.Daemon.Stop(signal, waitTimeout); err != nil {
		s.T.Error(err)
	}
}

// Restart stops the daemon, and starts that of the folder bin in its place.
func (s *Server) Restart(bin string) {
	s.T.Helper()
	s.Stop(syscall.SIGTERM)
	s.Bin = bin
	s.Start()
}

// Incus runs the command line that came with the server's daemon.
func (s *Server) Incus(args ...string) string {
	s.T.Helper()
	return Must(s.T, "", s.Env(), filepath.Join(s.Bin, "incus"), args...)
}

// Try is Incus for what may fail.
func (s *Server) Try(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(s.Bin, "incus"), args...)
	cmd.Env = s.Env()
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, output)
	}
	return strings.TrimSpace(string(output)), err
}

// Preseed is incus admin init with a file.
func (s *Server) Preseed(format string, args ...any) {
	s.T.Helper()
	cmd := exec.CommandContext(s.T.Context(), filepath.Join(s.Bin, "incus"), "admin", "init", "--preseed")
	cmd.Env, cmd.Stdin = s.Env(), strings.NewReader(fmt.Sprintf(format, args...))
	if output, err := cmd.CombinedOutput(); err != nil {
		s.T.Fatalf("preseed of %s: %v\n%s", s.Name, err, output)
	}
}

// Join makes the server a member by a token.
func (s *Server) Join(token string) {
	s.T.Helper()
	s.Preseed("cluster: {enabled: true, server_address: %q, cluster_token: %q}", s.Address, token)
}

// Get decodes the answer of the server's API.
func (s *Server) Get(path string, into any) error {
	output, err := s.Try(s.T.Context(), "query", path)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(output), into)
}

// Eventually waits until f succeeds.
func Eventually(t *testing.T, what string, f func() error) {
	t.Helper()
	poll.Require(t, waitTimeout, what, f)
}

// Form makes a cluster of the servers.
func Form(members []*Server) {
	first := members[0]
	first.Start()
	first.Preseed("config: {core.https_address: %q}\ncluster: {enabled: true, server_name: %s}", first.Address, first.Name)
	for _, s := range members[1:] {
		s.Start()
		s.Join(first.Incus("cluster", "add", "-q", s.Name))
	}
	AwaitVoters(members)
}

// AwaitVoters waits until a cluster of three or more members survives the loss of one. The promotions follow the joins.
func AwaitVoters(members []*Server) {
	if first := members[0]; len(members) >= 3 {
		Await(first.T, `(?ms)(database"?$.*){3}`, func() string { return first.Incus("cluster", "list", "-c", "r", "-f", "csv") })
	}
}

// Put changes an object by the server's API.
func (s *Server) Put(path string, body any) {
	s.T.Helper()
	data, err := json.Marshal(body)
	if err != nil {
		s.T.Fatal(err)
	}
	req, err := http.NewRequestWithContext(s.T.Context(), http.MethodPut, "http://incus"+path, bytes.NewReader(data))
	if err != nil {
		s.T.Fatal(err)
	}
	answer, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(s.Dir, "unix.socket"))
	}}}).Do(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		s.T.Fatalf("PUT %s: %s", path, answer.Status)
	}
}

// Must runs a program and returns what it prints.
func Must(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", filepath.Base(name), strings.Join(args, " "), err, output, stderr.String())
	}
	return strings.TrimSpace(string(output))
}

// Background runs a program until the test ends, and returns a function that says what it has printed so far.
func Background(t *testing.T, env []string, name string, args ...string) (printed func() string) {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill() //nolint:errcheck // it may have ended by itself
		cmd.Wait()         //nolint:errcheck // it was killed
	})
	return func() string {
		text, _ := os.ReadFile(out.Name()) // then there is nothing to show
		return string(text)
	}
}

// Await waits until a text matches a regular expression, and returns the match of its last group.
func Await(t *testing.T, pattern string, text func() string) string {
	t.Helper()
	var match []string
	Eventually(t, "a text matches "+pattern, func() error {
		now := text()
		if match = regexp.MustCompile(pattern).FindStringSubmatch(now); match == nil {
			return fmt.Errorf("it is %q", now)
		}
		return nil
	})
	return match[len(match)-1]
}

// Need skips the test unless these programs are installed.
func Need(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip(err)
		}
	}
}
