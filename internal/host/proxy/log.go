package proxy

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// IsLog reports whether name has the form of a relay's log, proxy.DEVICE.log.
func IsLog(name string) bool {
	return strings.HasPrefix(name, "proxy.") && strings.HasSuffix(name, ".log") && !strings.ContainsAny(name, "/\x00")
}

func (m *Manager) logPath(container, name string) string {
	return filepath.Join(m.cfg.LogDir, container, name)
}

func (m *Manager) openLog(p *proxy) (*os.File, error) {
	return os.OpenFile(m.logPath(p.container, "proxy."+p.name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
}

// Logs returns the names of a container's relay logs.
func (m *Manager) Logs(container string) (names []string, err error) {
	files, err := os.ReadDir(m.logPath(container, ""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, file := range files {
		if IsLog(file.Name()) {
			names = append(names, file.Name())
		}
	}
	return names, err
}

// ReadLog returns a relay's log. It fails with fs.ErrNotExist.
func (m *Manager) ReadLog(container, name string) ([]byte, error) {
	if !IsLog(name) {
		return nil, fs.ErrNotExist
	}
	return os.ReadFile(m.logPath(container, name))
}

// DeleteLog deletes a relay's log, or empties it if the relay still writes to it. It fails with fs.ErrNotExist.
func (m *Manager) DeleteLog(container, name string) error {
	if !IsLog(name) {
		return fs.ErrNotExist
	}
	if device := strings.TrimSuffix(strings.TrimPrefix(name, "proxy."), ".log"); m.proxiesOf(container)[device] != nil {
		return os.Truncate(m.logPath(container, name), 0)
	}
	return os.Remove(m.logPath(container, name))
}
