package remote_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/client"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/root"
	"incusd/internal/testenv/poll"
)

func TestProxyServesARemoteOnASocket(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.MustRun(t, "", "remote", "add", "prod", f.Token("s3cret", f.Address), "--quiet")
	f.ServeExec("web1", func(c *clienttest.Command) (int, string) { return 7, "" })
	f.Reply("GET /1.0/instances/web1", map[string]string{"name": "web1"})

	path := filepath.Join(t.TempDir(), "socket")
	left, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	left.SetUnlinkOnClose(false)
	left.Close() // leaves a stale socket
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan int, 1)
	go func() { ended <- root.Run(ctx, s.System, []string{"remote", "proxy", "prod:", path}) }()
	c := client.Unix(path, client.Options{})
	poll.Require(t, time.Minute, "the proxy answers", func() error {
		if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Fatalf("others can open the socket: %v", info.Mode())
		}
		server, _, err := c.Server(t.Context())
		if err == nil && server.Config["user.x"] != "far" {
			t.Errorf("another server has answered: %v", server.Config)
		}
		return err
	})

	other := clitest.WithConfigDir(t)
	other.System.LocalClient = func(opts client.Options) *client.Client { return client.Unix(path, opts) }
	if other.Run("", "exec", "web1", "--", "false"); other.ExitCode != 7 {
		t.Errorf("a command whose streams go through the socket: exit code %d, %s", other.ExitCode, &other.Stderr)
	}
	second := clitest.WithConfigDir(t)
	second.Env["INCUS_CONF"] = s.Env["INCUS_CONF"]
	second.MustFail(t, "Error: Another program listens on "+path+"\nHint: choose another path\n", "", "remote", "proxy", "prod:", path)
	stop()
	if code := <-ended; code != 0 {
		t.Errorf("exit code %d: %s", code, &s.Stderr)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the socket is still there")
	}
}

func TestProxyExitsWhenIdle(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.MustRun(t, "", "remote", "add", "prod", f.Token("s3cret", f.Address), "--quiet")
	s.MustRun(t, "", "remote", "proxy", "prod", filepath.Join(t.TempDir(), "socket"), "--timeout", "1")
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s.MustFail(t, "Error: "+file+" already exists and is not a socket\nHint: choose another path\n", "", "remote", "proxy", "prod:", file)
}

func TestKeepaliveIsSavedForIncus(t *testing.T) {
	s := clitest.WithConfigDir(t)
	writeConfigFile(t, s, "config.yml", "remotes:\n  prod: {addr: 'https://a:8443'}\n")
	s.MustRun(t, "", "remote", "set-keepalive", "prod", "30")
	if got := s.ConfigFile("config.yml"); !strings.Contains(got, "keepalive: 30") {
		t.Errorf("wrote %s", got)
	}
	s.MustRun(t, "", "remote", "set-keepalive", "prod:", "0")
	if got := s.ConfigFile("config.yml"); strings.Contains(got, "keepalive") {
		t.Errorf("wrote %s", got)
	}
	s.MustFail(t, "Error: Invalid keepalive timeout \"1m\"\nHint: specify a number of seconds; 0 disables it\n", "", "remote", "set-keepalive", "prod", "1m")
}
