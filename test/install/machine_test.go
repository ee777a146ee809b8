package install

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
	"testing"
	"time"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// newHost returns a server with the images bookworm and trixie: the clean systems that scripts/test-roots has made. Its
// containers see these files in /share: the packages 1.0.0 and 1.0.1, and image.tar.
func newHost(t *testing.T) *servers.Server {
	servers.NeedContainers(t)
	servers.Need(t, "dnsmasq", "dpkg-deb")
	if !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Skip(err)
	}
	host := servers.New(t, binaries.Dir, 1)[0]
	host.Start()
	t.Cleanup(func() { host.Stop(syscall.SIGTERM) }) // which ends its DHCP server
	host.Incus("admin", "init", "--minimal")
	share := host.Dir + ".share"
	servers.Must(t, "", nil, "sh", "-ec",
		`umask 022; mkdir "$0"; cd "$0"; cat "$1" >image.tar; tar xf image.tar metadata.yaml; tar cf metadata.tar metadata.yaml`,
		share, servers.TinyImage(t))
	for _, suite := range []string{"bookworm", "trixie"} {
		root := filepath.Join(cache, "incusd-test", suite+".tar")
		if _, err := os.Stat(root); err != nil {
			t.Skip("make test-tools creates the clean systems: ", err)
		}
		host.Incus("image", "import", share+"/metadata.tar", root, "--alias", suite)
	}
	for _, version := range []string{"1.0.0", "1.0.1"} {
		servers.Must(t, sources, nil, "make", "package", "GOARCH="+runtime.GOARCH, "VERSION="+version, "BIN="+t.TempDir(), "DIST="+share)
	}
	host.Incus("profile", "device", "add", "default", "share", "disk", "source="+share, "path=/share", "readonly=true")
	// LXC inside a container needs control groups of version 2 alone. Its own service would wait half a minute for a bridge.
	host.Incus("profile", "set", "default", "security.nesting=true",
		"raw.lxc=lxc.init.cmd = /sbin/init systemd.unified_cgroup_hierarchy=1 systemd.mask=lxc.service")
	return host
}

// A machine is a clean Debian system under a systemd of its own: a container of the host.
type machine struct {
	t             *testing.T
	host          *servers.Server
	name, address string
}

func newMachine(host *servers.Server, suite, name string) *machine {
	m := &machine{t: host.T, host: host, name: name}
	host.Launch(suite, name)
	m.t.Cleanup(func() {
		if m.t.Failed() {
			log, _ := m.try("journalctl -n 30 -u incus") // or why there is none
			m.t.Logf("--- the log of %s\n%s", name, log)
		}
	})
	m.booted()
	m.sh(`printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n' >/etc/systemd/network/eth0.network; systemctl enable --now systemd-networkd`)
	m.address = servers.Await(m.t, `([\d.]+) \(eth0\)`, func() string { return host.Incus("list", name, "-c", "4", "-f", "csv") })
	return m
}

// booted waits for systemd. Debian 13 is degraded if a module of the kernel cannot be loaded.
func (m *machine) booted() { m.await("systemctl is-system-running", "^(running|degraded)$") }

func (m *machine) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	return m.host.Try(ctx, "exec", m.name, "--", "bash", "-ec", script)
}

// incus is the command line of the package, as a servers.Client.
func (m *machine) incus(ctx context.Context, args ...string) (string, error) {
	return m.host.Try(ctx, append([]string{"exec", m.name, "--", "incus"}, args...)...)
}

// sh runs a script as root, which must succeed, and returns all that it prints.
func (m *machine) sh(script string) string {
	m.t.Helper()
	said, err := m.try(script)
	if err != nil {
		m.t.Fatalf("%s: %s: %v", m.name, script, err)
	}
	return said
}

// says runs a script, whose output must match.
func (m *machine) says(script, pattern string) {
	m.t.Helper()
	if said := m.sh(script); !regexp.MustCompile(pattern).MatchString(said) {
		m.t.Fatalf("%s: %s says\n%s\nwant %s", m.name, script, said, pattern)
	}
}

// await repeats a script until its output matches, whether it succeeds or not.
func (m *machine) await(script, pattern string) {
	m.t.Helper()
	servers.Await(m.t, pattern, func() string {
		said, _ := m.try(script)
		return said
	})
}

func (m *machine) install(version string) string {
	m.t.Helper()
	return m.sh("dpkg --install /share/incusd_" + version + "_*.deb")
}

// container returns the process ID of the machine's container, after it has run a command there.
func (m *machine) container() string {
	m.t.Helper()
	return m.sh("incus exec on-" + m.name + " -- true; incus list on-" + m.name + " -c p -f csv")
}
