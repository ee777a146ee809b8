package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netns"

	"incusd/test/internal/hookenv"
	"incusd/test/internal/servers"
)

// A host is a server with a network namespace of its own, which the mesh needs, and with the hooks of rollouts. Its
// directory Bin has scripts that run the programs there.
type host struct {
	*servers.Server
	network string // the path of the network namespace
	hooks   *hookenv.Env
}

// newHosts returns n hosts with the programs of bin, from 192.0.2.1 on. outside has the bridge that connects them, and no daemon.
func newHosts(t *testing.T, bin string, n int) (hosts []*host, outside *host) {
	all := servers.New(t, bin, n+1)
	outside = newHost(all[n], bin)
	outside.sh("ip link add hub up type bridge; ip address add 192.0.2.100/24 dev hub")
	for i, s := range all[:n] {
		h := newHost(s, bin)
		address := fmt.Sprint("192.0.2.", i+1)
		h.Address = address + ":8443"
		outside.sh("ip link add " + h.Name + " up master hub type veth peer name eth0 netns " + h.network)
		h.sh("ip link set lo up; ip link set eth0 up; ip address add " + address + "/24 dev eth0")
		hosts = append(hosts, h)
	}
	return hosts, outside
}

func newHost(s *servers.Server, bin string) *host {
	h := &host{Server: s}
	var namespace netns.NsHandle
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread exits with the goroutine, because it stays in the new namespace
		var err error
		namespace, err = netns.New()
		created <- err
	}()
	h.must(<-created)
	s.T.Cleanup(func() { namespace.Close() })
	h.network = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace)

	var err error
	h.hooks, err = hookenv.New(s.Dir, filepath.Join(bin, "incusd"))
	h.must(err)
	s.T.Cleanup(h.hooks.PowerOff)
	s.T.Cleanup(h.killProcesses)
	s.Bin = s.T.TempDir()
	h.useClient(bin)
	h.writeDaemonScript()
	return h
}

func (h *host) must(err error) {
	h.T.Helper()
	if err != nil {
		h.T.Fatal(err)
	}
}

// sh runs a script in the host's network.
func (h *host) sh(script string) string {
	h.T.Helper()
	return servers.Must(h.T, "", nil, "nsenter", "--net="+h.network, "sh", "-ec", script)
}

// incus runs the client with the words of a line.
func (h *host) incus(line string) string {
	h.T.Helper()
	return h.Incus(strings.Fields(line)...)
}

// await waits until the client succeeds with a standard output that matches, and returns the match.
func (h *host) await(line, pattern string) (match string) {
	h.T.Helper()
	servers.Eventually(h.T, "incus "+line+" prints "+pattern, func() error {
		var messages strings.Builder
		cmd := exec.CommandContext(h.T.Context(), filepath.Join(h.Bin, "incus"), strings.Fields(line)...)
		cmd.Env, cmd.Stderr = h.Env(), &messages
		output, err := cmd.Output()
		if match = regexp.MustCompile(pattern).FindString(strings.TrimSpace(string(output))); err != nil || match == "" {
			return fmt.Errorf("it prints %q and %q; exit: %v", output, &messages, err)
		}
		return nil
	})
	return match
}

func (h *host) useClient(bin string) { h.writeScript("incus", filepath.Join(bin, "incus")) }

func (h *host) writeDaemonScript() { h.writeScript("incusd", h.hooks.Enter(h.hooks.Program())...) }

// writeScript creates a script in Bin that runs a command in the host's network. A child process writes it, because a file
// cannot be executed while a concurrent fork of this process holds it open.
func (h *host) writeScript(name string, command ...string) {
	text := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=%s %s \"$@\"", h.network, strings.Join(command, " "))
	servers.Must(h.T, h.Bin, nil, "sh", "-ec", `echo "$1" >new; chmod +x new; mv new "$0"`, name, text)
}

// install replaces the host's programs by hand, and restarts its daemon.
func (h *host) install(bin string) {
	servers.Must(h.T, "", nil, "cp", "--remove-destination", filepath.Join(bin, "incusd"), h.hooks.Program())
	h.useClient(bin)
	h.Restart(h.Bin)
}

// reboot does what the hook reboot has requested.
func (h *host) reboot() {
	h.incus("admin shutdown")
	h.Stop(syscall.SIGTERM)
	h.must(h.hooks.Boot())
	h.writeDaemonScript()
	h.Start()
}

// killProcesses kills the host's containers, and then the daemon and its helpers, such as wireguard-go.
func (h *host) killProcesses() {
	if h.Daemon == nil {
		return
	}
	h.Daemon.Kill()
	configs, _ := filepath.Glob(filepath.Join(h.Dir, "containers", "*")) // the pattern is valid
	for _, config := range configs {
		enter := []string{"--net=" + h.network, "lxc-stop", "--kill", "--lxcpath", filepath.Dir(config), "--name", filepath.Base(config)}
		_ = exec.Command("nsenter", enter...).Run() // it may be stopped
	}
	own, err := os.Readlink(h.network)
	h.must(err)
	links, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is valid
	for _, link := range links {
		pid, _ := strconv.Atoi(strings.Split(link, "/")[2]) // the pattern has a number there
		if network, _ := os.Readlink(link); network == own && pid != os.Getpid() {
			_ = syscall.Kill(pid, syscall.SIGTERM) // it may have exited
		}
	}
}
