package web

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// markup must appear on the page as it is.
const markup = `<img src=x onerror=alert(1)>`

// newCluster forms a cluster of the first members of n servers, with a pool in the default profile and the image "tiny". The third
// member is a witness.
func newCluster(t *testing.T, members, n int) []*servers.Server {
	servers.NeedContainers(t)
	t.Cleanup(func() { clearNetwork(t) }) // after the daemons have stopped
	all := servers.New(t, binaries.Dir, n)
	first := all[0]
	servers.Form(all[:1])
	first.Incus("storage", "create", "local", "dir")
	first.Incus("profile", "device", "add", "default", "root", "disk", "path=/", "pool=local")
	first.Incus("profile", "set", "default", "boot.host_shutdown_timeout=1")
	first.Incus("config", "set", "cluster.offline_threshold=11")
	const script = `for p in echo mkdir printf stty; do ln -sf busybox rootfs/bin/$p; done
		sed -i 's,^::,null::,' rootfs/etc/inittab
		echo "console::once:/bin/echo '` + markup + `'" >> rootfs/etc/inittab`
	first.Incus("image", "import", servers.Image(t, script), "--alias", "tiny")
	for index, s := range all[1:members] {
		s.Start()
		args := []string{"cluster", "add", "-q", s.Name}
		if index == 1 {
			args = append(args, "--witness")
		}
		s.Join(first.Incus(args...))
	}
	t.Cleanup(func() { killContainers(all) })
	servers.AwaitVoters(all[:members])
	return all
}

// clearNetwork deletes the interfaces and firewall rules of managed networks, which outlive their daemon, from the tests' network
// namespace.
func clearNetwork(t *testing.T) {
	if !ownnet.Inside() {
		return
	}
	if said, err := exec.Command("nft", "flush", "ruleset").CombinedOutput(); err != nil && !errors.Is(err, exec.ErrNotFound) {
		t.Errorf("flush the ruleset: %v: %s", err, said)
	}
	links, err := netlink.LinkList()
	if err != nil {
		t.Fatal(err)
	}
	for _, link := range links {
		if link.Type() != "bridge" && link.Type() != "vxlan" {
			continue
		}
		if err := netlink.LinkDel(link); err != nil {
			t.Errorf("delete %s: %v", link.Attrs().Name, err)
		}
	}
}

// killContainers ends the daemons that still run, with their containers.
func killContainers(all []*servers.Server) {
	for _, s := range all {
		s.Try(context.Background(), "admin", "shutdown", "--force", "--timeout", "30")
	}
}

func addRepository(s *servers.Server) {
	servers.Need(s.T, "restic")
	dir := s.T.TempDir()
	const rare = "default.schedule=0 0 29 2 *" // no daily run may fall into a test
	s.Incus("backup", "repo", "add", "offsite", filepath.Join(dir, "repository"), rare, "--kit", filepath.Join(dir, "kit"))
}

// trustServer lets the programs that start afterwards trust a certificate in PEM format.
func trustServer(t *testing.T, certificate string) {
	authorities := filepath.Join(t.TempDir(), "authorities.crt")
	if err := os.WriteFile(authorities, []byte(certificate), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", authorities)
}

// prints requires that the output of a command matches.
func prints(s *servers.Server, pattern, command string) {
	s.T.Helper()
	if got := s.Incus(strings.Fields(command)...); !regexp.MustCompile("(?s)" + pattern).MatchString(got) {
		s.T.Fatalf("incus %s prints %q, want %q", command, got, pattern)
	}
}

// want requires that a command prints a text.
func want(s *servers.Server, text, command string, more ...string) {
	s.T.Helper()
	if got := s.Incus(append(strings.Fields(command), more...)...); got != text {
		s.T.Fatalf("incus %s %s prints %q, want %q", command, more, got, text)
	}
}
