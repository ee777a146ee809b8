package network

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/internal/base/durable"
)

// Each NIC on an overlay has one file in leasesDir and one in namesDir, on every member. dnsmasq notices new files through
// inotify, so only a change or a removal needs a reload of all.
const (
	leasesDir   = overlayDir + "/dhcp"
	namesDir    = overlayDir + "/dns"
	optionsFile = overlayDir + "/options"
	// maxOverlayLeases replaces the limit of dnsmasq, which is 1000.
	maxOverlayLeases = 65536
)

// overlayArgs returns the arguments with which dnsmasq serves the endpoints of an overlay.
func (m *Manager) overlayArgs(n Network) []string {
	return []string{
		"--dhcp-hostsdir=" + filepath.Join(m.dir(n), leasesDir), "--hostsdir=" + filepath.Join(m.dir(n), namesDir),
		"--dhcp-optsfile=" + filepath.Join(m.dir(n), optionsFile), "--dhcp-ignore-names", fmt.Sprint("--dhcp-lease-max=", maxOverlayLeases),
	}
}

// createOverlayDirs creates the directories that dnsmasq reads without root privileges.
func (m *Manager) createOverlayDirs(n Network) error {
	for _, name := range []string{overlayDir, leasesDir, namesDir} {
		dir := filepath.Join(m.dir(n), name)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := os.Chmod(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// createOptionsFile creates an empty optionsFile if there is none. dnsmasq may start before the MTU is known, and would report its absence.
func (o *overlay) createOptionsFile() error {
	if _, err := os.Stat(filepath.Join(o.m.dir(o.network), optionsFile)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return o.publish(optionsFile, "")
}

// filesOf returns the contents of an endpoint's files, by their paths in the network's directory.
func (o *overlay) filesOf(e Endpoint) map[string]string {
	files := map[string]string{}
	if e.Host || e.IPv4+e.IPv6 == "" {
		return files
	}
	sum := sha256.Sum256([]byte(e.Key))
	name := fmt.Sprintf("/%x", sum[:16])
	if e.HWAddr != "" {
		host := Host{Name: e.Name, IPv4: e.IPv4}
		if o.network.Config["ipv6.dhcp.stateful"] == "true" {
			host.IPv6 = e.IPv6
		}
		files[leasesDir+name] = host.line(e.HWAddr)
	}
	if e.Name != "" {
		var records strings.Builder
		for _, address := range e.addresses() {
			fmt.Fprintf(&records, "%s %s.%s %s\n", address, e.Name, cmp.Or(o.network.Config["dns.domain"], "incus"), e.Name)
		}
		files[namesDir+name] = records.String()
	}
	return files
}

// updateFiles updates the files of some endpoints.
func (o *overlay) updateFiles(changes []endpointChange) error {
	observed, desired := map[string]string{}, map[string]string{}
	for _, c := range changes {
		maps.Copy(observed, o.filesOf(c.old))
		maps.Copy(desired, o.filesOf(c.next))
	}
	return o.replaceFiles(observed, desired)
}

// reconcileFiles reconciles the files of all endpoints.
func (o *overlay) reconcileFiles() error {
	observed, desired := map[string]string{}, map[string]string{}
	for _, dir := range []string{leasesDir, namesDir} {
		entries, err := os.ReadDir(filepath.Join(o.m.dir(o.network), dir))
		if err != nil {
			return err
		}
		for _, entry := range entries {
			path := dir + "/" + entry.Name()
			content, err := os.ReadFile(filepath.Join(o.m.dir(o.network), path))
			if err != nil {
				return err
			}
			observed[path] = string(content)
		}
	}
	for _, e := range o.endpoints {
		maps.Copy(desired, o.filesOf(e))
	}
	return o.replaceFiles(observed, desired)
}

// replaceFiles turns the observed files into the desired ones.
func (o *overlay) replaceFiles(observed, desired map[string]string) (problems error) {
	dir, reload := o.m.dir(o.network), false
	for path, content := range observed {
		next, stays := desired[path]
		reload = reload || !stays || next != content
		if !stays {
			problems = errors.Join(problems, durable.IgnoreMissing(os.Remove(filepath.Join(dir, path))))
		}
	}
	for path, content := range desired {
		if observed[path] == content {
			continue
		}
		if err := o.publish(path, content); err != nil {
			problems = errors.Join(problems, err)
			break
		}
	}
	if reload {
		o.m.servers.reload(o.network.ID)
	}
	return problems
}

// publish writes a file atomically, so that dnsmasq never reads a part of it.
func (o *overlay) publish(path, content string) error {
	dir := o.m.dir(o.network)
	draft := filepath.Join(dir, overlayDir, "draft")
	if err := errors.Join(os.WriteFile(draft, []byte(content), 0o644), os.Chmod(draft, 0o644)); err != nil {
		return err
	}
	return os.Rename(draft, filepath.Join(dir, path))
}

// reclaimIPv6 ends the DHCPv6 lease of a NIC that is being plugged into an overlay. The lease names a client ID, which
// changes when the guest is rebuilt, and dnsmasq has no other address to offer. The caller holds the network's lock.
func (m *Manager) reclaimIPv6(h Host) error {
	if !h.Overlay || h.IPv6 == "" {
		return nil
	}
	bridge := Network{ID: h.NetworkID, Name: h.Network}
	isOwn := func(line string) bool {
		lease, ok := parseLease(line)
		return ok && net.ParseIP(lease.Address).Equal(net.ParseIP(h.IPv6))
	}
	leases, err := os.ReadFile(filepath.Join(m.dir(bridge), leaseFile))
	if err != nil || !slices.ContainsFunc(strings.Split(string(leases), "\n"), isOwn) {
		return durable.IgnoreMissing(err)
	}
	return m.deleteLeases(bridge, isOwn)
}
