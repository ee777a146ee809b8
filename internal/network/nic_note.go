package network

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// A nicNote says what this machine has for a network interface of a container. It is written before anything is made, so
// that a daemon which was killed leaves nothing that the next one does not find.
type nicNote struct {
	NIC     NIC     `json:"nic"`
	Plugged Plugged `json:"plugged"`
	// Filtered says that there may be rules for the interface.
	Filtered bool `json:"filtered,omitempty"`
	// MTU and HWAddr are those that an interface had before the container got it, if the container wants others.
	MTU    int    `json:"mtu,omitempty"`
	HWAddr string `json:"hwaddr,omitempty"`
	// Changing says that the interface is being adjusted, so it may not have all settings yet.
	Changing bool `json:"changing,omitempty"`
}

// made lists the interfaces that were made for the container.
func (n nicNote) made() []string {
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

// plugged lists the devices of a container that have a note.
func (m *Manager) plugged(container string) ([]string, error) {
	files, err := os.ReadDir(m.nicDir(container))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var devices []string
	for _, file := range files {
		devices = append(devices, file.Name())
	}
	return devices, nil
}

func (m *Manager) noteNIC(note nicNote) error {
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	dir := m.nicDir(note.NIC.Container)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, note.NIC.Device), text, 0o600)
}

// notedNIC returns the note of an interface; ok is false if there is none.
func (m *Manager) notedNIC(container, device string) (note nicNote, ok bool, err error) {
	text, err := os.ReadFile(filepath.Join(m.nicDir(container), device))
	if errors.Is(err, fs.ErrNotExist) {
		return note, false, nil
	}
	if err != nil {
		return note, false, err
	}
	// A machine that lost its power may have kept half of the note. Then it has none of the interfaces, either.
	_ = json.Unmarshal(text, &note)
	return note, true, nil
}

func (m *Manager) forgetNIC(container, device string) error {
	if err := os.Remove(filepath.Join(m.nicDir(container), device)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(m.nicDir(container)) // this fails while the container has other interfaces
	return nil
}
