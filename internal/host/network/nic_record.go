package network

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/internal/base/collect"
	"incusd/internal/base/durable"

	"github.com/vishvananda/netlink"
)

// A nicRecord lists the host resources of a NIC. It is written before any of them is created, so that the next daemon
// finds them all after a crash.
type nicRecord struct {
	NIC     NIC     `json:"nic"`
	Plugged Plugged `json:"plugged"`
	// Filtered is true if the interface may have nftables rules.
	Filtered bool `json:"filtered,omitempty"`
	// MTU and HWAddr are the original values of a physical interface, if the NIC overrides them.
	MTU    int    `json:"mtu,omitempty"`
	HWAddr string `json:"hwaddr,omitempty"`
	// Changing is true during Adjust, when the settings may be partially applied.
	Changing bool `json:"changing,omitempty"`
}

// createdLinks lists the interfaces that were created for the container.
func (n nicRecord) createdLinks() []string {
	switch {
	case n.Plugged.Link == "", n.NIC.Kind == "physical":
		return nil
	case n.Plugged.HostName == "":
		return []string{n.Plugged.Link}
	}
	return []string{n.Plugged.Link, n.Plugged.HostName}
}

func (m *Manager) nicDir(container string) string {
	return filepath.Join(m.cfg.Dir, "nics", container)
}

// plugged lists the devices of a container that have a record.
func (m *Manager) plugged(container string) ([]string, error) {
	files, err := os.ReadDir(m.nicDir(container))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return collect.Map(files, os.DirEntry.Name), nil
}

func (m *Manager) writeNICRecord(record nicRecord) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	dir := m.nicDir(record.NIC.Container)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// A running container's record must stay readable after a failed write, because its fence depends on it. A power cut ends
	// the container, so no sync is needed.
	staging := dir + ".new"
	if err := os.WriteFile(staging, text, 0o600); err != nil {
		return errors.Join(err, os.Remove(staging))
	}
	return os.Rename(staging, filepath.Join(dir, record.NIC.Device))
}

// readNICRecord returns the record of a NIC; ok is false if there is none.
func (m *Manager) readNICRecord(container, device string) (record nicRecord, ok bool, err error) {
	text, err := os.ReadFile(filepath.Join(m.nicDir(container), device))
	if err != nil {
		return record, false, durable.IgnoreMissing(err)
	}
	// A power cut may have truncated the record. In that case the interfaces are gone, too.
	_ = json.Unmarshal(text, &record)
	return record, true, nil
}

func (m *Manager) removeNICRecord(container, device string) error {
	if err := os.Remove(filepath.Join(m.nicDir(container), device)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(m.nicDir(container)) // this fails while the container has other interfaces
	return nil
}

// HostLinks returns the indexes of the host ends of a container's interfaces, by name. It fails if an interface has no such
// end, and then returns the others.
func (m *Manager) HostLinks(container string) (map[string]int, error) {
	defer m.nics.Lock(container)()
	devices, problems := m.plugged(container)
	links := map[string]int{}
	for _, device := range devices {
		record, _, err := m.readNICRecord(container, device)
		var link netlink.Link
		if name := record.Plugged.HostName; name != "" {
			link, err = find(name)
		} else if record.Plugged.Link != "" {
			err = fmt.Errorf("NIC %q has no host-side interface", device)
		}
		problems = errors.Join(problems, err)
		if link != nil {
			links[record.Plugged.HostName] = link.Attrs().Index
		}
	}
	return links, problems
}
