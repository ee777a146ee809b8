// Package automation replays how programs that manage Incus use its REST API: the Terraform provider
// lxc/terraform-provider-incus, and the Ansible modules lxd_project, lxd_profile and lxd_container. They make what a plan
// says, read it again, and take each difference between the two for a change. So a server must show what it was given,
// and a second run must find nothing to do.
//
// The tests talk to real daemons. As root they have a network of their own, with bridges and containers.
package automation

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/client"
	"incusd/internal/testenv/loopback"
	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
)

// waitTimeout is how long a test waits for a daemon or an operation before it fails.
const waitTimeout = 60 * time.Second

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

// A server is a running daemon and a client of its unix socket.
type server struct {
	*client.Client
	t       *testing.T
	name    string
	dir     string // its INCUS_DIR
	address string
}

// servers starts lone daemons, which end with the test.
func servers(t *testing.T, names ...string) []*server {
	t.Helper()
	// The path is short, because that of a unix socket may have 107 bytes.
	dir, err := os.MkdirTemp("/tmp", "incus-auto")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o711); err != nil { // as /var/lib: containers and the DHCP server have no rights of root
		t.Fatal(err)
	}
	var all []*server
	for _, name := range names {
		address, err := loopback.Take()
		if err != nil {
			t.Fatal(err)
		}
		s := &server{t: t, name: name, dir: filepath.Join(dir, name), address: address}
		s.Client = client.Unix(filepath.Join(s.dir, "unix.socket"), client.Options{})
		s.start()
		all = append(all, s)
	}
	return all
}

// start runs the daemon until the end of the test, and waits until it is ready.
func (s *server) start() {
	s.t.Helper()
	if err := os.Mkdir(s.dir, 0o711); err != nil {
		s.t.Fatal(err)
	}
	log, err := os.Create(s.dir + ".log")
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	daemon := exec.Command(filepath.Join(binaries.Dir, "incusd"))
	daemon.Env = append(os.Environ(), "INCUS_DIR="+s.dir)
	daemon.Stdout, daemon.Stderr = log, log
	if err := daemon.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { s.end(daemon) })
	s.incus("admin", "waitready", "--timeout", "30")
}

// end stops the daemon as a shutdown of the machine does, and shows its log if the test has failed.
func (s *server) end(daemon *exec.Cmd) {
	s.Close()
	daemon.Process.Signal(syscall.SIGTERM) //nolint:errcheck // it may have ended by itself
	kill := time.AfterFunc(waitTimeout, func() { daemon.Process.Kill() })
	defer kill.Stop()
	if err := daemon.Wait(); err != nil {
		s.t.Errorf("%s did not end cleanly: %v", s.name, err)
	}
	if s.t.Failed() {
		log, _ := os.ReadFile(s.dir + ".log") // without one there is nothing to show
		s.t.Logf("--- log of %s\n%s", s.name, log)
	}
}

// incus runs the command line on the server, which must succeed, and returns what it printed.
func (s *server) incus(args ...string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(binaries.Dir, "incus"), args...)
	cmd.Env = append(os.Environ(), "INCUS_DIR="+s.dir, "INCUS_CONF="+s.dir+".conf")
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("incus %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

// ask sends a request, and waits for the operation that it may start.
func (s *server) ask(method, path string, body any, etag string) (*client.Reply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	reply, err := s.Query(ctx, method, path, body, etag)
	if err != nil {
		return nil, err
	}
	op, err := reply.Operation()
	if err == nil {
		_, err = s.Wait(ctx, op, nil)
	}
	if err != nil {
		return nil, fmt.Errorf("the operation of %s %s: %w", method, path, err)
	}
	return reply, nil
}

// must is ask for requests that have to succeed.
func (s *server) must(method, path string, body any, etag string) *client.Reply {
	s.t.Helper()
	reply, err := s.ask(method, path, body, etag)
	if err != nil {
		s.t.Fatalf("%s: %s %s: %v", s.name, method, path, err)
	}
	return reply
}
