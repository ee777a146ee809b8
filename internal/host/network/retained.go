package network

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"incusd/internal/base/durable"
)

// retainedDir, in the directory of a network, has a file CONTAINER_MAC for each Retained. It contains the Host.
const retainedDir = "retained"

// Retained identifies the DHCP leases of an unplugged NIC. They stay valid until they expire or ReleaseLeases is called, so
// that a stopped container gets its addresses back.
type Retained struct{ Network, Container, HWAddr string }

func (n NIC) retained() Retained { return Retained{n.Settings.Host.Network, n.Container, n.HWAddr} }

func (m *Manager) retainedFile(r Retained) string {
	return filepath.Join(m.dir(Network{Name: r.Network}), retainedDir, r.Container+"_"+r.HWAddr)
}

// retain records the leases of a NIC that is being unplugged. The caller holds the network's lock.
func (m *Manager) retain(n NIC) error {
	text, err := json.Marshal(n.Settings.Host)
	if err != nil {
		return err
	}
	file := m.retainedFile(n.retained())
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}

// Retained lists the retained leases of all bridges.
func (m *Manager) Retained() []Retained {
	files, _ := fs.Glob(os.DirFS(m.dir(Network{})), "*/"+retainedDir+"/*") // fails only for a malformed pattern
	all := make([]Retained, len(files))
	for i, file := range files {
		all[i].Network, _, _ = strings.Cut(file, "/")
		all[i].Container, all[i].HWAddr, _ = strings.Cut(path.Base(file), "_")
	}
	return all
}

// ReleaseLeases ends retained leases, unless a NIC with the same MAC address has been plugged since. It is idempotent.
func (m *Manager) ReleaseLeases(all ...Retained) (problems error) {
	byNetwork := map[string][]Retained{}
	for _, r := range all {
		byNetwork[r.Network] = append(byNetwork[r.Network], r)
	}
	for network, retained := range byNetwork {
		problems = errors.Join(problems, m.releaseLeasesOn(network, retained))
	}
	return problems
}

func (m *Manager) releaseLeasesOn(network string, retained []Retained) (problems error) {
	defer m.networks.Lock(network)()
	pluggedHosts, err := m.pluggedHosts(network) // once, because it reads a file for each NIC
	if err != nil {
		return err
	}
	for _, r := range retained {
		problems = errors.Join(problems, m.releaseRetained(r, pluggedHosts))
	}
	return problems
}

func (m *Manager) releaseRetained(r Retained, pluggedHosts map[string]bool) error {
	text, err := os.ReadFile(m.retainedFile(r))
	if err != nil {
		return durable.IgnoreMissing(err)
	}
	var host Host
	// If a power cut has truncated the file, the leases are left to expire.
	if json.Unmarshal(text, &host) == nil && !pluggedHosts[r.HWAddr] {
		host.Network = r.Network // the bridge may have been renamed since
		if pluggedHosts[host.Name] {
			host.Name = ""
		}
		if pluggedHosts["["+host.IPv6+"]"] {
			host.IPv6 = ""
		}
		if err := m.releaseLeasesOf(host, r.HWAddr); err != nil {
			return err
		}
	}
	return os.Remove(m.retainedFile(r))
}
