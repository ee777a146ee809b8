// Package automation replays how programs that manage Incus use its REST API: the Terraform provider
// lxc/terraform-provider-incus, and the Ansible modules lxd_project, lxd_profile and lxd_container. They make what a plan
// says, read it again, and take each difference between the two for a change. So a server must show what it was given,
// and a second run must find nothing to do.
//
// The tests talk to real daemons. As root they have a network of their own, with bridges and containers.
package automation

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/client"
	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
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
	t             *testing.T
	name, address string
	host          *servers.Server
}

// startServers starts standalone daemons, which must stop cleanly when the test ends.
func startServers(t *testing.T, names ...string) []*server {
	t.Helper()
	var all []*server
	for i, host := range servers.New(t, binaries.Dir, len(names)) {
		s := &server{t: t, name: names[i], address: host.Address, host: host}
		s.Client = client.Unix(filepath.Join(host.Dir, "unix.socket"), client.Options{})
		host.Start()
		t.Cleanup(func() {
			s.Close()
			if err := errors.Join(host.Daemon.Stop(syscall.SIGTERM, waitTimeout), host.Daemon.Status()); err != nil {
				t.Errorf("%s did not end cleanly: %v", s.name, err)
			}
		})
		all = append(all, s)
	}
	return all
}

// incus runs the command line on the server, which must succeed, and returns what it printed.
func (s *server) incus(args ...string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	out, err := s.host.Try(ctx, args...)
	if err != nil {
		s.t.Fatalf("incus %s: %v", strings.Join(args, " "), err)
	}
	return out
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
