// Package instancestest has a machine for tests, on which containers and their files are only remembered.
package instancestest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/pkg/sftp"

	"incusd/api"
	"incusd/internal/network"
	"incusd/internal/runtime"
	"incusd/internal/storage"
)

// A Machine is both the runtime and the storage of instances. What is on it outlives the daemon.
type Machine struct {
	// Dir, if set, has a folder for the files of each instance. Without it, they are only remembered.
	Dir string

	mu         sync.Mutex
	roots      map[string]storage.Volume
	containers map[string]*container
	nics       map[string]network.NIC // by "container/device"
	fault      func(action, name string) error
	held       map[string]bool
}

type container struct {
	spec   runtime.Spec
	status api.StatusCode
	end    runtime.End
	ended  chan struct{}
	shown  []byte // on the console
	again  bool   // see RunAgain
}

// New returns a machine without containers.
func New() *Machine {
	return &Machine{roots: map[string]storage.Volume{}, containers: map[string]*container{}, nics: map[string]network.NIC{}, held: map[string]bool{}}
}

// Roots lists the IDs of the instances whose files are there.
func (m *Machine) Roots() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.roots))
}

// Size returns the size that the files of an instance may have; "" for any.
func (m *Machine) Size(id string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.roots[id].Config["size"]
}

// Running lists the containers that run.
func (m *Machine) Running() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []string
	for name, c := range m.containers {
		if c.status != api.Stopped {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return all
}

// FailOn calls f before "start" and "stop" of a container and "delete" of a volume. A container whose stop fails ignores
// the signal, and can be killed.
func (m *Machine) FailOn(f func(action, name string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

func (m *Machine) ask(action, name string) error {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	if fault == nil {
		return nil
	}
	return fault(action, name)
}

// Halt ends a container from inside; with reboot, it wants to be started again.
func (m *Machine) Halt(name string, reboot bool) { m.finish(name, runtime.End{Reboot: reboot}) }

// PowerCut ends all containers.
func (m *Machine) PowerCut() {
	for _, name := range m.Running() {
		m.finish(name, runtime.End{Killed: true})
	}
}

func (m *Machine) finish(name string, end runtime.End) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok && c.status != api.Stopped {
		end.Reboot = end.Reboot || c.again
		c.status, c.end = api.Stopped, end
		close(c.ended)
	}
}

// CreateVolume, and those that follow, are those of storage.Manager. Images are not unpacked.
func (m *Machine) CreateVolume(_ context.Context, _ storage.Pool, r storage.Volume, _ func(context.Context, string) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roots[r.ID] = r
	return nil
}

func (m *Machine) CloneVolume(ctx context.Context, p storage.Pool, from, to storage.Volume) error {
	if _, err := m.MountVolume(ctx, p, from); err != nil {
		return err
	}
	return m.CreateVolume(ctx, p, to, nil)
}

// SupportsSnapshots is false, so containers are frozen while they are copied.
func (m *Machine) SupportsSnapshots(storage.Pool) bool { return false }

// SendVolume sends a few words instead of files, in two parts.
func (m *Machine) SendVolume(ctx context.Context, p storage.Pool, r storage.Volume, to io.Writer, _ func()) error {
	_, err := m.MountVolume(ctx, p, r)
	for _, part := range sentFiles {
		if err == nil {
			_, err = io.WriteString(to, part)
		}
	}
	return err
}

var sentFiles = []string{"half of the files, ", "the other half"}

func (m *Machine) ReceiveVolume(ctx context.Context, p storage.Pool, r storage.Volume, from io.Reader) error {
	all, err := io.ReadAll(from)
	if err == nil && string(all) != strings.Join(sentFiles, "") {
		err = fmt.Errorf("the files were cut off after %q", all)
	}
	if err != nil {
		return err
	}
	return m.CreateVolume(ctx, p, r, nil)
}

func (m *Machine) MountVolume(_ context.Context, _ storage.Pool, r storage.Volume) (string, error) {
	if r.Kind == storage.KindCustom {
		return "/volumes/" + r.ID, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.roots[r.ID]; !ok {
		return "", api.Errorf(api.NotFound, "The files of the instance %s aren't there", r.ID)
	}
	if m.Dir == "" {
		return "/roots/" + r.ID, nil
	}
	folder := filepath.Join(m.Dir, r.ID)
	return folder, os.MkdirAll(folder, 0o700)
}

func (m *Machine) ResizeVolume(ctx context.Context, p storage.Pool, r storage.Volume) error {
	if _, err := m.MountVolume(ctx, p, r); err != nil {
		return err
	}
	return m.CreateVolume(ctx, p, r, nil)
}

func (m *Machine) DeleteVolume(_ context.Context, _ storage.Pool, r storage.Volume) error {
	if err := m.ask("delete", r.ID); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.roots, r.ID)
	return nil
}

func (m *Machine) VolumeUsage(context.Context, storage.Pool, storage.Volume) (used, total int64, err error) {
	return 4096, 0, nil
}

// Check, and those that follow, are those of runtime.Runtime.
func (m *Machine) Check() error { return nil }

// Start remembers a container.
func (m *Machine) Start(_ context.Context, s runtime.Spec) error {
	if err := m.ask("start", s.Name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[s.Name]; ok && c.status != api.Stopped {
		return fmt.Errorf("%s runs already", s.Name)
	}
	m.containers[s.Name] = &container{spec: s, status: api.Running, ended: make(chan struct{})}
	return nil
}

func (m *Machine) Stop(ctx context.Context, name string) error {
	if m.ask("stop", name) != nil {
		_, err := m.Wait(ctx, name)
		return err
	}
	m.finish(name, runtime.End{})
	return nil
}

func (m *Machine) Kill(_ context.Context, name string) error {
	m.finish(name, runtime.End{Killed: true})
	return nil
}

// Change remembers what a container has now. For what it cannot have, it keeps what it had.
func (m *Machine) Change(_ context.Context, s runtime.Spec, _ func(string) bool, missing runtime.Missing, _ runtime.Plugs) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, ok := m.containers[s.Name]
	if !ok || c.status == api.Stopped {
		return fmt.Errorf("%s does not run", s.Name)
	}
	isMissing := func(mount runtime.Mount) bool { return missing[mount.Device] != nil }
	kept := slices.DeleteFunc(slices.Clone(c.spec.Mounts), func(mount runtime.Mount) bool { return !isMissing(mount) })
	s.Mounts = append(slices.DeleteFunc(s.Mounts, isMissing), kept...)
	c.spec = s
	return nil
}

// Spec returns what a container has now.
func (m *Machine) Spec(name string) runtime.Spec {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.containers[name].spec
}

func (m *Machine) Freeze(_ context.Context, name string) error { return m.set(name, api.Frozen) }

func (m *Machine) Unfreeze(_ context.Context, name string) error { return m.set(name, api.Running) }

// Hold, and Release, which the next daemon may call.
func (m *Machine) Hold(ctx context.Context, name string) error {
	m.mu.Lock()
	m.held[name] = true
	m.mu.Unlock()
	return m.Freeze(ctx, name)
}

func (m *Machine) Release(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok && m.held[name] && c.status == api.Frozen {
		c.status = api.Running
	}
	delete(m.held, name)
	return nil
}

// RunAgain makes the next end of a container a reboot.
func (m *Machine) RunAgain(name string, wanted bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok {
		c.again = wanted
	}
	return nil
}

func (m *Machine) set(name string, status api.StatusCode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, ok := m.containers[name]
	if !ok || c.status == api.Stopped {
		return fmt.Errorf("%s does not run", name)
	}
	c.status = status
	return nil
}

func (m *Machine) State(name string) (runtime.State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok && c.status != api.Stopped {
		return runtime.State{Status: c.status, PID: 1}, nil
	}
	return runtime.State{Status: api.Stopped}, nil
}

func (m *Machine) Usage(name string) (api.InstanceState, error) {
	now, err := m.State(name)
	out := api.InstanceState{StatusCode: now.Status, PID: int64(now.PID), StartedAt: now.StartedAt}
	if now.PID != 0 {
		out.Processes = 1
	}
	return out, err
}

func (m *Machine) Metrics(name string) ([]runtime.Metric, error) {
	if now, err := m.State(name); err != nil || now.PID == 0 {
		return nil, err
	}
	return []runtime.Metric{
		{Name: "memory_MemTotal_bytes", Value: 1 << 20}, {Name: "memory_MemAvailable_bytes", Value: 1 << 19},
		{Name: "cpu_seconds_total", Labels: []string{"cpu", "0", "mode", "user"}, Value: 2},
	}, nil
}

func (m *Machine) Wait(ctx context.Context, name string) (runtime.End, error) {
	m.mu.Lock()
	c, ok := m.containers[name]
	m.mu.Unlock()
	if !ok {
		return runtime.End{}, nil
	}
	select {
	case <-c.ended:
		m.mu.Lock()
		defer m.mu.Unlock()
		return c.end, nil
	case <-ctx.Done():
		return runtime.End{}, ctx.Err()
	}
}

func (m *Machine) Remove(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.containers, name)
	return nil
}

func (m *Machine) Names() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.containers)), nil
}

// Files serves the files of this machine, whatever the container.
func (m *Machine) Files(context.Context, runtime.Spec) (io.ReadWriteCloser, error) {
	ours, theirs := net.Pipe()
	server, err := sftp.NewServer(theirs)
	if err != nil {
		return nil, err
	}
	go func() { _ = server.Serve(); theirs.Close() }()
	return ours, nil
}

// Exec fails: commands need a real container.
func (m *Machine) Exec(context.Context, string, runtime.Command) (*runtime.Process, error) {
	return nil, errors.New("nothing can run on this machine")
}
