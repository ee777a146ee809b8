package proxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/proxy/relay"
	"incusd/internal/shared/bounded"
)

// nobody is the user and group of a relay whose credentials do not matter to its target.
const nobody = 65534

// sides returns the init of the container for the side that it is on, and nil for the host's side.
func (p *proxy) sides() (listening, connecting *process) {
	if p.Device.InInstance {
		return p.init, nil
	}
	return nil, p.init
}

// relayArgs returns the arguments that identify the relay of a device.
func (m *Manager) relayArgs(p *proxy) []string {
	return []string{"incusd", relay.Command, m.recordPath(p.container, p.name)}
}

// startRelay creates the sockets of a device and starts its relay. After an error, the caller calls stopRelay.
func (m *Manager) startRelay(ctx context.Context, p *proxy) error {
	listenSide, connectSide := p.sides()
	l, err := listen(ctx, p.Device, listenSide)
	if err != nil {
		return err
	}
	defer l.closeSockets()
	p.dir, p.Socket = l.dir, l.file
	users, groups, err := idMaps(connectSide)
	if err != nil {
		return err
	}
	config := relayConfig(p.Device, users != nil)
	_, errUser := users.toHost(config.UID)
	_, errGroup := groups.toHost(config.GID)
	if err := cmp.Or(errUser, errGroup); err != nil {
		return api.Errorf(api.BadRequest, "Invalid security.uid or security.gid: %v", err)
	}
	root, err := m.relayRoot(p.Device, connectSide)
	if err != nil {
		return err
	}
	defer root.Close()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	_ = unix.SetNonblock(pair[0], true) // so that Close interrupts a read
	control, theirs := os.NewFile(uintptr(pair[0]), "control"), os.NewFile(uintptr(pair[1]), "control")
	defer control.Close()
	defer context.AfterFunc(ctx, func() { control.Close() })()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: m.relayArgs(p), Env: []string{}, Dir: "/",
		ExtraFiles: relay.Files(theirs, p.init.handle.File(), root, l.sockets), SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if users != nil {
		// With the container's ID map in a user namespace of its own, the relay has no more access to files than the
		// container's root, and the container cannot trace it.
		a := cmd.SysProcAttr
		a.Cloneflags, a.UidMappings, a.GidMappings = unix.CLONE_NEWUSER, users, groups
		a.GidMappingsEnableSetgroups, a.Credential = true, &syscall.Credential{}
	}
	if log, err := m.openLog(p); err == nil { // a relay also works on a full disk
		defer log.Close()
		cmd.Stderr = log
	}
	p.relay, err = inNetworkOf(context.WithoutCancel(ctx), connectSide, func() (*process, error) {
		if err := cmd.Start(); err != nil {
			return nil, err
		}
		defer cmd.Process.Release()
		return openProcess(cmd.Process.Pid)
	})
	theirs.Close()
	if err != nil {
		return err
	}
	// A relay exits unless it gets its configuration, so a crash cannot leave one without a record.
	p.Relay = p.relay.pid
	if err := m.writeRecord(p); err != nil {
		return err
	}
	return configureRelay(control, config)
}

func relayConfig(d Device, mapped bool) relay.Config {
	c := relay.Config{Listen: d.Listen, Connect: d.Connect, ProxyProtocol: d.ProxyProtocol}
	if !mapped && d.Connect.Network != "unix" {
		c.UID, c.GID = nobody, nobody
	}
	if d.SecurityUID != nil {
		c.UID = *d.SecurityUID
	}
	if d.SecurityGID != nil {
		c.GID = *d.SecurityGID
	}
	return c
}

// configureRelay sends a new relay its configuration, and waits until it is ready.
func configureRelay(control *os.File, c relay.Config) error {
	if err := json.NewEncoder(control).Encode(c); err != nil {
		return err
	}
	answer, err := io.ReadAll(io.LimitReader(control, bounded.MaxMessages))
	switch {
	case string(answer) == relay.Ready:
		return nil
	case len(answer) > 0:
		return errors.New(string(answer))
	case err != nil:
		return fmt.Errorf("wait for the relay: %w", err)
	}
	return errors.New("the relay exited; see its log")
}

// relayRoot opens the root directory for a relay: that of the connecting side if it needs a socket file, and otherwise a
// deleted directory, which stays empty.
func (m *Manager) relayRoot(d Device, connectSide *process) (*os.File, error) {
	switch {
	case d.Connect.IsFile() && connectSide != nil:
		return connectSide.open("root", unix.O_PATH|unix.O_DIRECTORY)
	case d.Connect.IsFile():
		return os.Open("/")
	}
	dir, err := os.MkdirTemp(m.cfg.Dir, ".root")
	if err != nil {
		return nil, err
	}
	defer os.Remove(dir)
	if err := os.Chmod(dir, 0o111); err != nil {
		return nil, err
	}
	return os.OpenFile(dir, unix.O_PATH, 0)
}

// adoptRelay finds the relay and the socket directory that an earlier daemon has recorded, if they still exist.
func (m *Manager) adoptRelay(ctx context.Context, p *proxy) {
	if found, err := openProcess(p.Relay); err == nil {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.Relay))
		if bytes.Equal(args, []byte(strings.Join(m.relayArgs(p), "\x00")+"\x00")) {
			p.relay = found
		} else {
			found.close()
		}
	}
	if side, _ := p.sides(); p.Device.Listen.IsFile() && (side != nil || !p.Device.InInstance) {
		p.dir, _ = inNetworkOf(ctx, nil, func() (*os.File, error) { return openDirectory(p.Device.Listen.Path, side) })
	}
}

// stopRelay kills the relay of a device, and removes its socket file. It is idempotent.
func (m *Manager) stopRelay(ctx context.Context, p *proxy) error {
	if p.relay != nil {
		if err := p.relay.kill(ctx); err != nil {
			return err
		}
		p.relay.close()
		p.relay = nil
	}
	if p.dir != nil {
		if err := removeSocket(ctx, p.dir, p.Device.Listen.Path, p.Socket); err != nil { // the next start replaces it
			m.cfg.Log.Warn("cannot remove the socket file of a proxy device", "container", p.container, "device", p.name, "err", err)
		}
		p.dir = nil
	}
	return nil
}
