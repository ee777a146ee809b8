package network

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/shared/bounded"
)

// startServer starts the DHCP and DNS server of a bridge that has addresses. A server that already runs with the same
// configuration is left alone, even if an earlier daemon has started it.
func (m *Manager) startServer(n Network) error {
	args, err := m.serverArgs(n)
	if err != nil {
		return err
	}
	key, err := m.serverKey(n)
	if err != nil {
		return err
	}
	link, err := find(n.Name)
	if err != nil {
		return err
	}
	if link != nil {
		key = fmt.Sprintf("%s\x00%d", key, link.Attrs().Index) // the server only serves the interface that was there when it started
	}
	old, adopted := m.servers.Get(n.ID), 0
	if old != nil && old.key == key {
		return old.health()
	} else if old == nil {
		adopted = m.adoptable(n, key)
	}
	if adopted == 0 {
		if err := m.stopServer(n); err != nil {
			return err
		}
	}
	if args == nil {
		return durable.IgnoreMissing(os.Remove(filepath.Join(m.dir(n), leaseFile)))
	}
	if !hasDNSMasq() {
		m.warnOnce("dnsmasq", "DHCP and DNS")
		return nil
	}
	if err := m.writeFile(n, rawFile, n.Config["raw.dnsmasq"]); err != nil {
		return err
	}
	if err := m.createHostsDir(n.Name); err != nil {
		return err
	}
	raw := filepath.Join(m.dir(n), rawFile)
	s := &server{
		key: key, args: append(args, "--conf-file="+raw), raw: raw, log: m.cfg.Log.With("network", n.Name),
		network: n, pidFile: filepath.Join(m.dir(n), pidFile), processFile: filepath.Join(m.dir(n), processFile), adopted: adopted,
		shared: func() bool { return m.servedByAnother(n) }, onHealthChange: func() { m.healthChanged(n.ID) },
	}
	if !configuresLogging(n) {
		s.logFile = filepath.Join(m.dir(n), logFile)
	}
	err = s.start()
	if isPortTaken(err) && n.Config["dns.mode"] == "none" { // the host may have a DNS server of its own
		s.log.Warn("a port is in use; starting dnsmasq without DNS", "err", err)
		s.stop()
		s.args = append(s.args, "--port=0")
		err = s.start()
	}
	if err != nil {
		return err
	}
	m.servers.Set(n.ID, s)
	return nil
}

// resumeServer makes a server that was running, if any, run with its current arguments. The caller holds the network's lock.
func (m *Manager) resumeServer(s *server) {
	if s != nil && m.startServer(s.network) != nil {
		m.healthChanged(s.network.ID) // Start retries, and reports the cause
	}
}

// stopServer stops the DHCP and DNS server of a network, if it has one.
func (m *Manager) stopServer(n Network) error {
	m.servers.stop(n.ID)
	return m.stopOrphan(n)
}

// serverKey returns the complete configuration of a dnsmasq process, for detecting changes.
func (m *Manager) serverKey(n Network) (string, error) {
	args, err := m.serverArgs(n)
	return strings.Join(args, "\x00") + "\x00" + address(n, "ipv6.address") + "\x00" + n.Config["raw.dnsmasq"], err
}

func hasDNSMasq() bool {
	_, err := exec.LookPath("dnsmasq")
	return err == nil
}

// checkServices has dnsmasq validate the configuration that a change would give it.
func (bridgeDriver) checkServices(ctx context.Context, m *Manager, before, n Network) error {
	if m.sameServer(before, n) {
		return nil
	}
	args, err := m.serverArgs(n)
	switch {
	case err != nil || args == nil:
		return err
	case !hasDNSMasq() && isOverlay(n) && before.ID == "": // a container that moves here would lose its address
		return api.Errorf(api.DriverUnavailable, "The DHCP and DNS of an overlay require dnsmasq, which is not installed").
			WithHint("install the dnsmasq-base package")
	case !hasDNSMasq():
		return nil
	}
	key, err := m.serverKey(n)
	if last, known := m.accepted.Load(n.ID); err != nil || known && last == key {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "dnsmasq", append(args, "--test", "--conf-file=-")...)
	stderr := &bounded.Tail{Limit: maxOutput}
	cmd.Stdin = strings.NewReader(n.Config["raw.dnsmasq"] + "\n")
	cmd.Stderr = stderr
	err = cmd.Run()
	switch {
	case err == nil:
		m.accepted.Store(n.ID, key)
		return nil
	case !errors.As(err, new(*exec.ExitError)) || ctx.Err() != nil:
		return fmt.Errorf("test the configuration with dnsmasq: %w", cmp.Or(ctx.Err(), err))
	}
	text := strings.TrimPrefix(strings.Join(strings.Fields(stderr.String()), " "), "dnsmasq: ")
	return api.Errorf(api.ConfigInvalid, "dnsmasq rejected the configuration of network %q: %s", n.Name,
		strings.Replace(text, " of stdin", ` of "raw.dnsmasq"`, 1)).WithHint("see dnsmasq(8) for the valid options")
}

// leaseArg returns the argument that identifies this network's dnsmasq among all processes.
func (m *Manager) leaseArg(n Network) string {
	return "--dhcp-leasefile=" + filepath.Join(m.dir(n), leaseFile)
}

// servedByAnother reports whether another member that shares the bridge, in the same network namespace, runs a server
// for it.
func (m *Manager) servedByAnother(n Network) bool {
	all, err := processesWith("--interface=" + n.Name)
	if err != nil {
		return false
	}
	here, err := os.Readlink("/proc/thread-self/ns/net")
	if err != nil {
		return false
	}
	for _, pid := range all {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		where, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
		if where == here && !bytes.Contains(args, []byte("\x00"+m.leaseArg(n)+"\x00")) {
			return true
		}
	}
	return false
}
