package proxy

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// A record lets the next daemon adopt a device. It is not synced, because nothing in it outlives a power failure.
type record struct {
	Device Device `json:"device"`
	// Init is the PID of the container's init, which tells its runs apart.
	Init int `json:"init"`
	// Relay is the PID of the relay, and Socket the file that it listens on.
	Relay  int    `json:"relay,omitempty"`
	Socket fileID `json:"socket,omitzero"`
}

func (m *Manager) recordPath(container, device string) string {
	return filepath.Join(m.cfg.Dir, container, device)
}

func (m *Manager) writeRecord(p *proxy) error {
	text, err := json.Marshal(p.record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(m.recordPath(p.container, ""), 0o700); err != nil {
		return err
	}
	temporary := m.recordPath(p.container, ".new") // no device name begins with a dot
	if err := os.WriteFile(temporary, text, 0o600); err != nil {
		_ = os.Remove(temporary)
		return err
	}
	return os.Rename(temporary, m.recordPath(p.container, p.name))
}

func (m *Manager) removeRecord(container, device string) error {
	if err := os.Remove(m.recordPath(container, device)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(m.recordPath(container, "")) // fails while the container has other devices
	return nil
}

// readRecords returns the recorded devices, and removes the files that a crash has left incomplete.
func (m *Manager) readRecords() (all []*proxy) {
	containers, _ := os.ReadDir(m.cfg.Dir)
	for _, container := range containers {
		devices, _ := os.ReadDir(m.recordPath(container.Name(), ""))
		for _, device := range devices {
			p := &proxy{container: container.Name(), name: device.Name()}
			text, err := os.ReadFile(m.recordPath(p.container, p.name))
			switch {
			case err != nil:
				m.cfg.Log.Warn("cannot read the record of a proxy device", "container", p.container, "device", p.name, "err", err)
			case p.name[0] == '.' || json.Unmarshal(text, &p.record) != nil:
				_ = m.removeRecord(p.container, p.name)
			default:
				all = append(all, p)
			}
		}
		_ = os.Remove(m.recordPath(container.Name(), "")) // fails unless it is empty
	}
	return all
}
