package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
)

const (
	// probeInterval is how long Supported caches its result.
	probeInterval = 30 * time.Second
	// probeTimeout limits the probe of all drivers.
	probeTimeout = 10 * time.Second
)

// Supported lists the drivers for which this host has the tools, kernel support and privileges. Only the first call
// blocks. Later calls return the cached result and refresh it in the background, so newly installed tools are noticed.
func (m *Manager) Supported() []api.StorageDriverInfo {
	m.probing.Lock()
	defer m.probing.Unlock()
	switch {
	case m.found == nil:
		m.found = m.probe()
		m.foundAt = time.Now()
	case time.Since(m.foundAt) > probeInterval && !m.refreshing:
		m.refreshing = true
		go m.refresh()
	}
	return slices.Clone(m.found)
}

func (m *Manager) refresh() {
	found := m.probe()
	m.probing.Lock()
	defer m.probing.Unlock()
	m.found = found
	m.foundAt = time.Now()
	m.refreshing = false
}

// probe probes all drivers concurrently. A driver that times out has its tools installed, so it is listed.
func (m *Manager) probe() []api.StorageDriverInfo {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	list := wait.All(driverNames, func(name string) api.StorageDriverInfo {
		if version, err := m.drivers[name].Available(ctx); err == nil || interrupted(err) {
			return api.StorageDriverInfo{Name: name, Version: cmp.Or(version, "unknown")}
		}
		return api.StorageDriverInfo{}
	})
	return slices.DeleteFunc(list, func(d api.StorageDriverInfo) bool { return d.Name == "" })
}

// CheckDriver fails if this host cannot use a driver: with api.DriverUnavailable, which names what is missing, or with
// api.ConfigInvalid if there is no such driver. A timeout is api.Unavailable.
func (m *Manager) CheckDriver(ctx context.Context, name string) error {
	d, ok := m.drivers[name]
	switch {
	case ok:
	case slices.Contains(remoteDrivers, name):
		return api.Errorf(api.DriverUnavailable, "The storage driver %q is not supported", name).
			WithHint("choose another one; incus info lists those that work here")
	default:
		return api.Errorf(api.ConfigInvalid, "Invalid storage driver %q; use one of %s", name, strings.Join(driverNames, ", "))
	}
	if _, err := d.Available(ctx); interrupted(err) {
		return api.Errorf(api.Unavailable, "The storage driver %q did not respond: %v", name, err)
	} else if err != nil {
		return api.Errorf(api.DriverUnavailable, "The storage driver %q isn't available on this host: %v", name, err)
	}
	m.available.Store(name, true)
	return nil
}

// requireTools fails with the names of the tools that are not installed.
func requireTools(names ...string) error {
	missing := collect.Filter(names, func(name string) bool {
		_, err := exec.LookPath(name)
		return err != nil
	})
	switch len(missing) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("the tool %s is not installed", missing[0])
	}
	return fmt.Errorf("the tools %s are not installed", strings.Join(missing, ", "))
}

func requireRoot() error {
	if os.Geteuid() != 0 {
		return errors.New("the daemon does not run as root")
	}
	return nil
}

// loadModule loads a kernel module, unless the file list in /proc already names the feature that it provides.
func loadModule(ctx context.Context, run runner, module, list, feature string) error {
	loaded := func() bool {
		features, err := os.ReadFile(list)
		return err == nil && slices.Contains(strings.Fields(string(features)), feature)
	}
	if loaded() {
		return nil
	}
	if _, err := run(ctx, "modprobe", module); interrupted(err) {
		return err
	}
	if !loaded() {
		return fmt.Errorf("the kernel has no %s", feature)
	}
	return nil
}

// loadFilesystem fails unless the kernel supports a file system.
func loadFilesystem(ctx context.Context, run runner, name string) error {
	return loadModule(ctx, run, name, "/proc/filesystems", name)
}
